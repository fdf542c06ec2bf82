package storage

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestSecondaryKeepsItsCopy checks that no request reads, replaces or removes the replica of a secondary.
func TestSecondaryKeepsItsCopy(t *testing.T) {
	dir := t.TempDir()
	disk, err := local.Open(local.Options{Dir: dir, TrashFor: time.Hour, TrashSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	around := &surroundings{}
	s := New(Config{Node: "n2", Volumes: around, Local: disk, Link: around, Events: around, Log: slog.New(slog.DiscardHandler)})
	v := claims.LocalVolume("pv", &corev1.PersistentVolumeClaim{}, &storagev1.StorageClass{}, "n1")
	v = claims.WithReplication(v, claims.NewReplication("n1", "n2", 1))
	s.Apply(nodelink.Update{Full: true, Put: []api.Object{v}}, true)
	ctx := t.Context()
	open := func() error {
		_, _, _, err := s.Data.OpenVolume(ctx, v.Name, 0)
		return err
	}
	if err := open(); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("open without a copy: %v, want NotFound", err)
	}
	at := filepath.Join(dir, "volumes", v.Name)
	if err := errors.Join(os.Mkdir(at, 0o700), os.WriteFile(filepath.Join(at, "image"), []byte("data"), 0o600)); err != nil {
		t.Fatal(err)
	}

	_, _, backup := s.Data.ReadVolume(ctx, v)
	stale := v.DeepCopy()
	stale.Spec.NodeAffinity = claims.OnHost("n2")
	_, snapshot := s.Snapshots.TakeSnapshot(ctx, volumedata.SnapshotRequest{Handle: "snapshot", Volume: stale})
	for _, tt := range []struct {
		name      string
		err, want error
	}{
		{"pod", s.Replicas.Check(v), volumes.ErrWaiting},
		{"open", open(), apierr.ErrConflict},
		{"backup", backup, apierr.ErrConflict},
		{"snapshot", snapshot, apierr.ErrConflict},
		{"write", s.Data.WriteVolume(ctx, v, 1, strings.NewReader("")), apierr.ErrAlreadyExists},
		{"restore", s.Data.FillVolume(ctx, v, "", func(*local.Tree) error { return nil }), apierr.ErrConflict},
		{"discard", s.Data.DiscardVolume(ctx, v), apierr.ErrConflict},
	} {
		if !errors.Is(tt.err, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, tt.err, tt.want)
		}
	}
	if list, err := s.Data.DeletedVolumes(); err != nil || len(list.Items) > 0 || !disk.Has(v.Name) {
		t.Errorf("the copy is gone, or is listed as data without a volume: %v, %v", list, err)
	}
}

func TestTransferEndsWithAStepDown(t *testing.T) {
	steppedDown := errors.New("stepped down")
	data := interruptible{data: strings.NewReader("data"), ended: func() error { return steppedDown }}
	if _, err := data.WriteTo(io.Discard); !errors.Is(err, steppedDown) {
		t.Errorf("got %v, want %v", err, steppedDown)
	}
}
