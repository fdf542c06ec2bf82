package storage

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func TestStampStaysWithTheData(t *testing.T) {
	stamp := func(generation uint64) string {
		return claims.Stamp{Claim: "data-moved", Descent: claims.Descent{Generation: generation}}.Sign([]byte("key"))
	}
	for _, c := range []struct {
		name string
		// act gets the volume as a restored state has it, with the stamp of generation 1. The data have generation 2.
		act  func(t *testing.T, s *Storage, v *corev1.PersistentVolume) error
		want points.Report
	}{
		{
			name: "a settled volume describes its data",
			act: func(t *testing.T, s *Storage, v *corev1.PersistentVolume) error {
				s.see(v)
				return s.markUsed(t.Context())
			},
			want: points.Report{Form: points.Volume, Stamp: stamp(1)},
		},
		{
			name: "a held volume does not",
			act: func(t *testing.T, s *Storage, v *corev1.PersistentVolume) error {
				s.see(claims.WithHold(v, claims.Hold{Reason: claims.Searching}))
				return s.markUsed(t.Context())
			},
			want: points.Report{Form: points.Volume, Stamp: stamp(2)},
		},
		{
			name: "a held volume is deleted",
			act: func(t *testing.T, s *Storage, v *corev1.PersistentVolume) error {
				return s.reclaimer.release(t.Context(), claims.WithHold(v, claims.Hold{Reason: claims.Choosing}))
			},
			want: points.Report{Form: points.Trash, Stamp: stamp(2)},
		},
		{
			name: "a move leaves them behind",
			act: func(t *testing.T, s *Storage, v *corev1.PersistentVolume) error {
				s.Apply(nodelink.Update{Full: true}, true) // the volume is no longer this node's
				v = claims.Renamed(v, claims.MovedSuffix)
				v.Annotations = nil
				return s.Data.DiscardVolume(t.Context(), v)
			},
			want: points.Report{Form: points.Trash, Stamp: stamp(2), Suffix: claims.MovedSuffix},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			disk, err := local.Open(local.Options{Dir: dir, TrashFor: time.Hour, TrashSize: 1})
			if err != nil {
				t.Fatal(err)
			}
			v := importing(t)
			v.Spec.ClaimRef.Name = "data-moved" // a claim's own name is no suffix
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			v.Annotations = map[string]string{claims.HasData: "true", claims.StampAnnotation: stamp(2)}
			at := filepath.Join(dir, "volumes", v.Name)
			err = errors.Join(os.Mkdir(at, 0o700), os.WriteFile(filepath.Join(at, "image"), []byte("data"), 0o600),
				disk.Images.Describe(v.Name, claims.Description(v)))
			if err != nil {
				t.Fatal(err)
			}
			around := &surroundings{}
			s := New(Config{Node: "n1", Volumes: around, Local: disk, Link: around, Events: around, Log: slog.New(slog.DiscardHandler)})
			v.Annotations[claims.StampAnnotation] = stamp(1)

			if err := c.act(t, s, v); err != nil {
				t.Fatal(err)
			}

			list, err := s.Data.Copies()
			if err != nil || len(list) != 1 {
				t.Fatalf("the node lists %v, %v, want one copy", list, err)
			}
			if got := (points.Report{Form: list[0].Form, Stamp: list[0].Stamp, Suffix: list[0].Suffix}); got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
