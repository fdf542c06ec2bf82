package restore

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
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

// TestDrillWithVolumes checks that the marks that a restore puts on volumes don't count as damage.
func TestDrillWithVolumes(t *testing.T) {
	backup := backups(t)
	claim := &corev1.PersistentVolumeClaim{}
	claim.Namespace, claim.Name, claim.UID = "default", "data", "claim-uid"
	local := claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "a")
	local.UID = "volume-uid"
	for name, v := range map[string]*corev1.PersistentVolume{
		"local":      local,
		"replicated": claims.WithReplication(local, claims.NewReplication("a", "b", 7)),
	} {
		t.Run(name, func(t *testing.T) {
			b := backup(t)
			kind, _ := b.State.Snapshot().Codec().Kinds().Of(v)
			r, err := kind.Record(v)
			must(t, err)
			_, err = b.State.Apply(store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
			must(t, err)
			must(t, Drill(t.Context(), b, newMember("c1"), t.TempDir(), io.Discard))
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
			if n, err := compare(before, nil, b.State.Snapshot()); err != nil || n == 0 {
				t.Errorf("before the damage, compare = %d, %v; want decrypted records", n, err)
			}
			must(t, tt.damage(b.State))
			if _, err := compare(before, nil, b.State.Snapshot()); err == nil || !strings.Contains(err.Error(), tt.want) {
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
