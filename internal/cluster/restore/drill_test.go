package restore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/store"
)

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// TestDrillLeavesNothing checks that the files of a drill, which contain the cluster's keys, go in each case.
func TestDrillLeavesNothing(t *testing.T) {
	backup := backups(t)
	refused := errors.New("other settings")
	for _, tt := range []struct {
		name string
		// meanwhile runs when the drill has created its directory.
		meanwhile func(cancel func()) error
		want      error
	}{
		{"success", func(func()) error { return nil }, nil},
		{"failure", func(func()) error { return refused }, refused},
		{"cancelled", func(cancel func()) error { cancel(); return nil }, context.Canceled},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			dataDir := t.TempDir()
			n := newMember("c1")
			n.Check = func(cluster.Settings) error { return tt.meanwhile(cancel) }
			var out strings.Builder
			if err := Drill(ctx, backup(t), n, dataDir, &out); !errors.Is(err, tt.want) {
				t.Errorf("Drill = %v, want %v", err, tt.want)
			}
			if good := strings.HasPrefix(out.String(), "good: "); good != (tt.want == nil) {
				t.Errorf("Drill printed %q", &out)
			}
			if left, err := os.ReadDir(dataDir); err != nil || len(left) > 0 {
				t.Errorf("the data directory has %v, %v; want nothing", left, err)
			}
		})
	}
}

// TestCompare checks that compare detects everything that a restore must not lose.
func TestCompare(t *testing.T) {
	backup := backups(t)
	key := api.Key{Resource: "namespaces", Name: "default"}
	for _, tt := range []struct {
		name   string
		damage func(*store.Mem) error
		want   string
	}{
		{"a lost record", func(m *store.Mem) error {
			_, err := m.Apply(store.Command{Changes: []store.Change{{Op: store.Delete, Key: key}}})
			return err
		}, "namespaces, expected"},
		{"a rewritten record", func(m *store.Mem) error {
			r, _ := m.Snapshot().Get(key)
			_, err := m.Apply(store.Command{Changes: []store.Change{{Op: store.Put, Key: key, Record: r}}})
			return err
		}, "differs from the backup"},
		{"no keys", func(m *store.Mem) error {
			m.Use(cluster.OpenKeyring(nil))
			return nil
		}, "cannot be decrypted"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := backup(t)
			before := b.State.Snapshot().Raw()
			b.State.Use(cluster.OpenKeyring(b.Keys))
			if n, err := compare(before, b.State.Snapshot()); err != nil || n == 0 {
				t.Errorf("before the damage, compare = %d, %v; want decrypted records", n, err)
			}
			must(t, tt.damage(b.State))
			if _, err := compare(before, b.State.Snapshot()); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("compare = %v, want %q", err, tt.want)
			}
		})
	}
}

// TestDrillDir checks that the files of a killed drill are removed, but not the files of a running drill.
func TestDrillDir(t *testing.T) {
	dataDir := t.TempDir()
	key := filepath.Join(dataDir, "drill", "member", "identity", "tls.key")
	writeKey := func() {
		must(t, os.MkdirAll(filepath.Dir(key), 0o700))
		must(t, os.WriteFile(key, []byte("secret"), 0o600))
	}
	writeKey()
	running, err := openDrillDir(dataDir)
	must(t, err)
	if exists(key) {
		t.Error("a new drill kept the files of a killed drill")
	}
	writeKey()
	must(t, ClearDrills(dataDir))
	if _, err := openDrillDir(dataDir); !errors.Is(err, errDrilling) {
		t.Errorf("openDrillDir during another drill = %v, want %v", err, errDrilling)
	}
	if !exists(key) {
		t.Error("a file of the running drill was removed")
	}
	must(t, running.lock.Close()) // as if it had been killed
	must(t, ClearDrills(dataDir))
	if exists(running.dir) {
		t.Error("ClearDrills kept the directory of a killed drill")
	}
}
