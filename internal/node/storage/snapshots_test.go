package storage

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// snapshotBed is the node n1 with the volume of the claim home/db, whose image begins with a text.
type snapshotBed struct {
	*testing.T
	s      *Storage
	around *surroundings
	dir    string
	volume *corev1.PersistentVolume
}

func newSnapshotBed(t *testing.T) *snapshotBed {
	b := &snapshotBed{T: t, around: &surroundings{}, dir: t.TempDir()}
	own, err := local.Open(local.Options{Dir: b.dir, TrashFor: time.Hour, TrashSize: 1, ProtectFor: time.Hour,
		Owner: claims.DescribedNamespace})
	b.no(err)
	b.s = New(Config{
		Node: "n1", Volumes: b.around, Local: own, Link: b.around, Events: b.around,
		StatusChanged: wake.New(), Log: slog.New(slog.DiscardHandler),
	})
	b.s.assigned.synced = true
	b.volume = b.addVolume("home", "db", "4Mi")
	b.write(b.volume, "old")
	return b
}

func (b *snapshotBed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// addVolume lets the node learn of a volume that has no data yet.
func (b *snapshotBed) addVolume(namespace, name, size string) *corev1.PersistentVolume {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
	v := claims.LocalVolume("pv-"+name, claim, &storagev1.StorageClass{}, "n1")
	v.UID = types.UID(v.Name)
	b.s.see(v)
	return v
}

func (b *snapshotBed) image(v *corev1.PersistentVolume) string {
	return filepath.Join(b.dir, "volumes", v.Name, "image")
}

func (b *snapshotBed) write(v *corev1.PersistentVolume, text string) {
	b.Helper()
	b.no(os.MkdirAll(filepath.Dir(b.image(v)), 0o700))
	f, err := os.OpenFile(b.image(v), os.O_CREATE|os.O_WRONLY, 0o600)
	b.no(err)
	_, err = f.WriteString(text)
	b.no(errors.Join(err, f.Close()))
}

// want checks the volume's text, and the number of volumes in the trash.
func (b *snapshotBed) want(text string, trashed int) {
	b.Helper()
	image, err := os.ReadFile(b.image(b.volume))
	b.no(err)
	trash, err := b.s.cfg.Local.Trash.List()
	b.no(err)
	if got := string(bytes.TrimRight(image, "\x00")); got != text || len(trash) != trashed {
		b.Errorf("the volume has %q, and the trash %d volumes; want %q and %d", got, len(trash), text, trashed)
	}
}

func (b *snapshotBed) take(handle string, v *corev1.PersistentVolume) volumedata.Snapshot {
	b.Helper()
	snapshot, err := b.s.Snapshots.TakeSnapshot(b.Context(), volumedata.SnapshotRequest{Handle: handle, Volume: v})
	b.no(err)
	return snapshot
}

// beginRevert lets the node learn of a revert, and returns the volume and the ID.
func (b *snapshotBed) beginRevert() (*corev1.PersistentVolume, string) {
	b.Helper()
	v, err := claims.Begin(b.volume, "n1", claims.Transfer{Kind: claims.Revert, Content: "content"})
	b.no(err)
	b.s.see(v)
	return v, claims.TransferOf(v).ID
}

func TestTakeSnapshotIsRepeatable(t *testing.T) {
	b := newSnapshotBed(t)
	first := b.take("a", b.volume)
	if first.Handle != "a" || first.Volume != "pv-db" || first.Namespace != "home" || first.Claim != "db" || first.Size != 3 {
		t.Errorf("got %+v", first)
	}
	b.write(b.volume, "newer")
	b.around.pods = []string{"pod"}
	if second := b.take("a", b.volume); second != first {
		t.Errorf("the second call returns %+v, want %+v", second, first)
	}
	if list, err := b.s.Snapshots.Snapshots(); err != nil || len(list) != 1 || list[0] != first {
		t.Errorf("the list is %+v, %v; want %+v", list, err, first)
	}
	for range 2 {
		b.no(b.s.Snapshots.DeleteSnapshot(t.Context(), "a"))
	}
	if len(b.around.events) != 1 || !strings.Contains(b.around.events[0], "snapshot a of claim home/db, volume pv-db") {
		t.Errorf("Events: got %q, want one removal", b.around.events)
	}
	if _, _, _, err := b.s.Snapshots.OpenSnapshot("a"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("read a deleted snapshot: got %v, want NotFound", err)
	}
}

func TestSnapshotRefusals(t *testing.T) {
	for _, tt := range []struct {
		name    string
		prepare func(*snapshotBed, *volumedata.SnapshotRequest)
		want    error
	}{
		{"a path", func(_ *snapshotBed, r *volumedata.SnapshotRequest) { r.Handle = "../a" }, apierr.ErrBadRequest},
		{"pods and no pause", func(b *snapshotBed, _ *volumedata.SnapshotRequest) { b.around.pods = []string{"pod"} }, apierr.ErrConflict},
		{"claims need the space", func(_ *snapshotBed, r *volumedata.SnapshotRequest) { r.Claimed = 1 << 50 }, apierr.ErrInvalid},
		{"a claim that the node has not created needs the space", func(b *snapshotBed, _ *volumedata.SnapshotRequest) {
			b.addVolume("home", "films", "1Pi")
		}, apierr.ErrInvalid},
		{"a volume of another node", func(_ *snapshotBed, r *volumedata.SnapshotRequest) {
			r.Volume.Spec.NodeAffinity = claims.OnHost("n2")
		}, apierr.ErrConflict},
		{"lost data", func(b *snapshotBed, _ *volumedata.SnapshotRequest) {
			b.volume.Annotations[claims.HasData] = "true"
			b.no(os.Remove(b.image(b.volume)))
		}, apierr.ErrInvalid},
		{"data of another namespace", func(b *snapshotBed, r *volumedata.SnapshotRequest) {
			b.no(b.s.markUsed(b.Context()))
			r.Volume = b.addVolume("intruder", "db", "4Mi")
			r.Volume.UID = "other"
		}, apierr.ErrForbidden},
		{"the handle of another volume's snapshot", func(b *snapshotBed, r *volumedata.SnapshotRequest) {
			other := b.addVolume("home", "other", "4Mi")
			b.write(other, "other")
			r.Handle = b.take("taken", other).Handle
		}, apierr.ErrInvalid},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newSnapshotBed(t)
			r := volumedata.SnapshotRequest{Handle: "a", Volume: b.volume.DeepCopy()}
			tt.prepare(b, &r)
			if _, err := b.s.Snapshots.TakeSnapshot(t.Context(), r); !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
			if _, err := b.s.cfg.Local.Snapshots.Get("a"); !errors.Is(err, local.ErrNoSnapshot) {
				t.Errorf("a snapshot was taken: %v", err)
			}
		})
	}
}

func TestRevertHappensOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newSnapshotBed(t)
		b.take("a", b.volume)
		b.write(b.volume, "new")
		v, id := b.beginRevert()
		b.no(b.s.Snapshots.RevertVolume(t.Context(), v, "a", id))
		b.want("old", 1)
		deleted, err := b.s.Data.DeletedVolumes()
		if err != nil || deleted.Items[0].Spec.ClaimRef.Name != "db-replaced" {
			t.Errorf("the trash has %v, %v; want db-replaced", deleted, err)
		}
		b.no(b.s.Snapshots.RevertVolume(t.Context(), v, "a", id))
		b.want("old", 1)

		b.s.see(claims.Advance(v))
		b.around.pods = []string{"pod"}
		b.write(v, "newest")
		b.no(b.s.Snapshots.RevertVolume(t.Context(), v, "a", id))
		b.want("newest", 1)

		b.around.pods = nil
		time.Sleep(time.Second) // names in the trash contain the time
		next, nextID := b.beginRevert()
		b.no(b.s.Snapshots.RevertVolume(t.Context(), next, "a", nextID))
		b.write(v, "latest")
		if err := b.s.Snapshots.RevertVolume(t.Context(), v, "a", id); !errors.Is(err, apierr.ErrConflict) {
			t.Errorf("a call that was delayed beyond the next revert: got %v, want Conflict", err)
		}
		b.want("latest", 2)
	})
}

func TestRevertRefusals(t *testing.T) {
	for _, tt := range []struct {
		name, snapshot string
		prepare        func(*snapshotBed, *corev1.PersistentVolume)
		want           error
	}{
		{"a pod runs", "a", func(b *snapshotBed, _ *corev1.PersistentVolume) { b.around.pods = []string{"pod"} }, apierr.ErrConflict},
		{"given up", "a", func(b *snapshotBed, v *corev1.PersistentVolume) { b.s.see(claims.GiveUp(v, "late")) }, apierr.ErrConflict},
		{"no snapshot", "none", func(*snapshotBed, *corev1.PersistentVolume) {}, apierr.ErrNotFound},
		{"a snapshot of another namespace", "foreign", func(b *snapshotBed, _ *corev1.PersistentVolume) {
			other := b.addVolume("victim", "secrets", "4Mi")
			b.write(other, "secret")
			b.take("foreign", other)
		}, apierr.ErrForbidden},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				b := newSnapshotBed(t)
				b.take("a", b.volume)
				b.write(b.volume, "new")
				v, id := b.beginRevert()
				tt.prepare(b, v)
				if err := b.s.Snapshots.RevertVolume(t.Context(), v, tt.snapshot, id); !errors.Is(err, tt.want) {
					t.Errorf("got %v, want %v", err, tt.want)
				}
				b.want("new", 0)
			})
		})
	}
}
