package nfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes"
)

func TestMain(m *testing.M) { os.Exit(testkit.LeaksMain(m)) }

// TestServerThatHangs uses processes that the kernel does not let exit.
func TestServerThatHangs(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		back := make(chan struct{}) // closed when the server responds again
		var started atomic.Int32
		h := newHelpers(func(_ context.Context, program string, _ ...string) ([]byte, error) {
			if program == "fast" {
				return []byte("out"), nil
			}
			started.Add(1)
			<-back
			return nil, nil
		})
		for range 3 * perServer {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			began := time.Now()
			_, err := h.call(ctx, "dead", "slow")
			cancel()
			if took := time.Since(began); !errors.Is(err, errNoAnswer) || took > 10*time.Second+exitTimeout {
				t.Fatalf("got %v after %v", err, took)
			}
			if out, err := h.call(t.Context(), "alive", "fast"); err != nil || string(out) != "out" {
				t.Fatalf("another server: %q, %v", out, err)
			}
		}
		if n := started.Load(); n != perServer {
			t.Errorf("%d processes wait for the server, want %d", n, perServer)
		}
		close(back)
		synctest.Wait()
		if len(h.servers) != 0 {
			t.Errorf("%d servers are still in use", len(h.servers))
		}
	})
}

// programs replaces the machine's programs with shell scripts.
func programs(t *testing.T, scripts map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir)
}

func exported(options ...string) volumes.Persistent {
	return volumes.Persistent{Driver: Name, Attributes: map[string]string{Server: "fd00::1", Path: "/srv"}, Options: options}
}

// TestKill checks that no process outlives a call: here mount has started another program.
func TestKill(t *testing.T) {
	pids := filepath.Join(t.TempDir(), "pids")
	programs(t, map[string]string{"mount.nfs": "", "mount": "trap '' TERM; /bin/sleep 1000 & echo $$ $! >" + pids + "; wait"})
	ctx, cancel := context.WithCancel(t.Context())
	failed := make(chan error, 1)
	go func() {
		failed <- New().Publish(ctx, exported(), "", filepath.Join(t.TempDir(), "target"), volumes.User{})
	}()
	var shell, sleep int
	testkit.Eventually(t, time.Minute, func() error {
		b, err := os.ReadFile(pids)
		if err == nil {
			_, err = fmt.Sscan(string(b), &shell, &sleep)
		}
		return err
	})
	cancel()
	if err := <-failed; !errors.Is(err, errNoAnswer) {
		t.Errorf("got %v", err)
	}
	for _, pid := range []int{shell, sleep} {
		testkit.Eventually(t, time.Minute, func() error {
			b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			if err == nil && !strings.Contains(string(b), ") Z ") {
				return fmt.Errorf("still runs: %s", b)
			}
			return nil
		})
	}
}

// TestMount uses a tmpfs in place of the export.
func TestMount(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	target, log := filepath.Join(dir, "target"), filepath.Join(dir, "log")
	programs(t, map[string]string{
		"mount.nfs": "",
		"mount":     "echo mount $* >>" + log + "; exec /bin/mount -t tmpfs -o size=1m none " + target,
		"umount":    `exec /bin/umount "$@"`,
		"stat":      "[ ! -e " + dir + "/stale ] || { echo 'Stale file handle' >&2; exit 1; }; exec /usr/bin/stat \"$@\"",
	})
	d, v := New(), exported("vers=4.2", "soft")
	v.ReadOnly = true
	publish := func() {
		t.Helper()
		if err := d.Publish(t.Context(), v, "", target, volumes.User{}); err != nil {
			t.Fatal(err)
		}
	}
	mounts := func(want int) {
		t.Helper()
		b, err := os.ReadFile(log)
		line := "mount -t nfs [fd00::1]:/srv " + target + " -o ro,vers=4.2,soft\n"
		if err != nil || string(b) != strings.Repeat(line, want) {
			t.Errorf("%v: %s, want %d mounts", err, b, want)
		}
	}
	t.Cleanup(func() { _ = d.Unpublish(context.WithoutCancel(t.Context()), v, target) }) // after a failure
	publish()
	publish()
	mounts(1)
	if s, err := d.Stats(t.Context(), v, target); err != nil || s.Capacity != 1<<20 || s.Available > s.Capacity || s.Inodes == 0 {
		t.Errorf("stats %+v, %v", s, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "stale"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	publish()
	mounts(2)
	for range 2 {
		if err := d.Unpublish(t.Context(), v, target); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Lstat(target); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the target is still there: %v", err)
	}
}

func TestErrors(t *testing.T) {
	for _, tt := range []struct {
		name, server, path, want string
		block                    bool
		programs                 map[string]string
	}{
		{"no server", "", "/", "nfs.server", false, nil},
		{"option", "-o", "/", "nfs.server", false, nil},
		{"path in the server", "a:/other,b", "/", "nfs.server", false, nil},
		{"relative", "a", "b", "nfs.path", false, nil},
		{"block", "a", "/", "volumeMode Block", true, nil},
		{"no program", "a", "/", "install the package nfs-common", false, nil},
		{"refused", "a", "/", "access denied by server", false, map[string]string{
			"mount.nfs": "", "mount": "echo 'mount.nfs: access denied by server while mounting a:/' >&2; exit 32",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			programs(t, tt.programs)
			v := volumes.Persistent{Block: tt.block, Attributes: map[string]string{Server: tt.server, Path: tt.path}}
			err := New().Publish(t.Context(), v, "", filepath.Join(t.TempDir(), "target"), volumes.User{})
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}
