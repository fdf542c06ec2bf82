package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/cluster/membercmd"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// empty returns an error that lists the contents of a directory, or nil if it is
// empty.
func empty(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		err = errors.Join(err, fmt.Errorf("%s is in %s", e.Name(), dir))
	}
	return err
}

// TestDrillThatEndsEarly stops a drill's process while it is working, as after a
// change of leadership: none of its files, which contain the cluster's keys, may
// remain.
func TestDrillThatEndsEarly(t *testing.T) {
	h := initialised(t, "c1")
	file := filepath.Join(h.dir, "backup")
	offlineBackup(t, h, file, nil, func(m *store.Mem) { // enough data to keep it busy
		var c store.Command
		for i := range 30_000 {
			key := storetest.Key(fmt.Sprint("many-", i))
			c.Changes = append(c.Changes, store.Change{Op: store.Put, Key: key, Record: storetest.Record(key, strings.Repeat("x", 1000))})
		}
		if _, err := m.Apply(c); err != nil {
			t.Fatal(err)
		}
	})
	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)
	t.Setenv(asControld, "1")
	trial := filepath.Join(h.dataDir(), "drill")
	cfg := memberconfig.Config{Name: "c1", DataDir: h.dataDir(), File: filepath.Join(h.dir, "controld.yaml")}
	b, err := membercmd.ReadBackup(file, h.passphraseFile())
	var state bytes.Buffer
	if err == nil {
		err = statefile.Source{Cluster: b.Cluster, State: b.State.Snapshot().Raw(), Keys: b.Keys, Now: b.Created}.WriteStream(&state)
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := membercmd.DrillInSubprocess(ctx, cfg, &state)
		ended <- err
	}()
	testkit.Eventually(t, patience, func() error {
		if empty(trial) == nil && empty(temporary) == nil {
			return errors.New("the drill has not created any files yet")
		}
		return nil
	})
	cancel()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("the drill finished before it was stopped, so nothing was tested")
		}
	case <-time.After(patience):
		t.Fatal("the drill did not stop")
	}
	if err := errors.Join(empty(trial), empty(temporary)); err != nil {
		t.Error(err)
	}
}

// TestDrillThatWasKilled checks that the daemon removes the files of a killed drill when it starts.
func TestDrillThatWasKilled(t *testing.T) {
	h := initialised(t, "c1")
	key := filepath.Join(h.dataDir(), "drill", "member", "identity", "tls.key")
	if err := os.MkdirAll(filepath.Dir(key), 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, key, []byte("secret"))
	h.start()
	if _, err := os.Stat(filepath.Join(h.dataDir(), "drill")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory of a killed drill was not removed: %v", err)
	}
}
