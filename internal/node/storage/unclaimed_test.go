package storage

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestDeletedDataAreReportedWithTheirOwnSize(t *testing.T) {
	b := newSnapshotBed(t)
	b.volume.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	b.volume.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	b.no(b.s.reclaimer.removeVolume(t.Context(), b.volume))
	retained := b.addVolume("home", "photos", "4Mi")
	b.write(retained, "unclaimed")
	b.no(b.s.cfg.Local.Images.Describe(retained.Name, claims.Description(retained)))
	delete(b.s.assigned.objects, assignment.KeyOf(retained))

	text, err := b.s.Unclaimed()
	b.no(err)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{claims.UnclaimedAnnotation: text}}}
	unclaimed := claims.UnclaimedOn(node)
	if len(unclaimed.Data) != 2 || unclaimed.Held["home"] == 0 || unclaimed.Data[0].Claim != "db" || !unclaimed.Data[1].Retained {
		t.Errorf("the node reports %s, want the protected claim db and the retained claim photos", text)
	}
	list, err := b.s.Data.DeletedVolumes()
	b.no(err)
	if got := list.Items[0].Spec.Capacity.Storage().Value(); got != int64(len("old")) {
		t.Errorf("a volume that never got its 4Mi is listed with %d bytes, want the size of its image", got)
	}
}

func TestFullShareOfTheTrashAdmitsNoVolumeOrSnapshot(t *testing.T) {
	b := newSnapshotBed(t)
	deleted := b.addVolume("home", "deleted", "4Mi")
	b.write(deleted, "data")
	deleted.Annotations[claims.TemplateAnnotation] = strings.Repeat("x", 4<<20)
	b.no(b.s.cfg.Local.Trash.Delete(deleted.Name, claims.Description(deleted)))

	b.no(b.s.CheckTrashShare(b.volume))
	b.no(b.s.CheckTrashShare(b.addVolume("other", "foreign", "4Mi")))
	_, snapshotErr := b.s.Snapshots.TakeSnapshot(t.Context(), volumedata.SnapshotRequest{Handle: "s", Volume: b.volume})
	if !errors.Is(snapshotErr, apierr.ErrInvalid) {
		t.Errorf("got %v, want an error that is not retried while the pods are stopped", snapshotErr)
	}
	for what, err := range map[string]error{"snapshot": snapshotErr, "volume": b.s.CheckTrashShare(b.addVolume("home", "new", "4Mi"))} {
		if err == nil || !strings.Contains(err.Error(), "too many volumes") {
			t.Errorf("a new %s: got %v, want a refusal", what, err)
		}
	}
}

func TestDeletedCloneGetsNoData(t *testing.T) {
	b := newSnapshotBed(t)
	clone := b.addVolume("home", "clone", "4Mi").DeepCopy()
	clone.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	clone.Finalizers = nil
	clone.Annotations[claims.TransferAnnotation] = `{"id": "a", "kind": "Copy", "state": "Copying"}`
	b.s.see(clone)
	if err := b.s.Data.WriteVolume(t.Context(), clone, 4<<20, strings.NewReader("")); !errors.Is(err, apierr.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
}
