package stats

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit"
)

// A named pipe stands for a file in /proc that blocks, as it can while its process waits for a suspended volume.
func TestBlockedScanDoesNotBlockItsCaller(t *testing.T) {
	cgroups := t.TempDir()
	pipe := filepath.Join(cgroups, "blocked", "cgroup.procs")
	other := filepath.Join(cgroups, "other", "cgroup.procs")
	err := errors.Join(os.Mkdir(filepath.Dir(pipe), 0o700), unix.Mkfifo(pipe, 0o600),
		os.Mkdir(filepath.Dir(other), 0o700), os.WriteFile(other, nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	m := &Meter{memory: &shim.Hierarchy{Mount: cgroups}, scanTimeout: time.Millisecond}
	returned := make(chan Disk, 1)
	go func() {
		got, err := m.Deleted(t.Context(), "blocked", cgroups, false)
		if err != nil {
			t.Error(err)
		}
		returned <- got
	}()
	writer, err := os.OpenFile(pipe, os.O_WRONLY, 0) // returns when the scan has opened the pipe
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	select {
	case got := <-returned:
		if !got.Incomplete {
			t.Errorf("the blocked scan returned %+v, want an incomplete result", got)
		}
	case <-time.After(time.Minute):
		t.Fatal("Deleted outlasts its time limit")
	}
	m.scanTimeout = 0
	soon, cancel := context.WithTimeout(t.Context(), walkTimeout/2) // a second scan would block for longer
	defer cancel()
	if got, err := m.Deleted(soon, "blocked", cgroups, false); err != nil || !got.Incomplete {
		t.Errorf("beside the blocked scan: %+v, %v; want an incomplete result", got, err)
	}
	if got, err := m.Deleted(t.Context(), "other", cgroups, false); err != nil || got.Incomplete {
		t.Errorf("another cgroup: %+v, %v; want a complete result", got, err)
	}

	if err := errors.Join(os.Rename(other, pipe), writer.Close()); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, 5*time.Minute, func() error {
		got, err := m.Deleted(t.Context(), "blocked", cgroups, false)
		if got.Incomplete {
			return errors.New("the cgroup is not measured again after its scan has ended")
		}
		return err
	})
}
