package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// remindEvery is how often the Event about a lasting problem is repeated, so that it does not expire.
const remindEvery = 30 * time.Minute

// Described returns the volume that is stored on the disk, as far as its description is readable.
func Described(stored local.Stored) *corev1.PersistentVolume {
	var about corev1.PersistentVolume
	if err := json.Unmarshal(stored.About, &about); err != nil {
		about = corev1.PersistentVolume{}
	}
	if about.Spec.Capacity == nil {
		about.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: *quantity(stored.Capacity)}
	}
	v := claims.Description(&about)
	v.Name = stored.Handle
	return v
}

// Removal describes the removal of a volume's data.
func Removal(stored local.Stored, why local.Reason) string {
	return fmt.Sprintf("removed the data of %s (%s) for good: %s", storedName(stored), quantity(stored.Size), why)
}

// storedName names a volume or a snapshot on the disk, and its claim.
func storedName(stored local.Stored) string {
	if !stored.IsSnapshot {
		return dataOf(Described(stored))
	}
	return "snapshot " + stored.Handle + " of " + dataOf(snapshotSource(stored))
}

// dataOf names a volume and its claim.
func dataOf(v *corev1.PersistentVolume) string {
	if ref := v.Spec.ClaimRef; ref != nil {
		return fmt.Sprintf("claim %s/%s, volume %s", ref.Namespace, ref.Name, v.Name)
	}
	return "volume " + v.Name
}

// quantity returns a number of bytes, rounded up to MiB.
func quantity(bytes int64) *resource.Quantity {
	return resource.NewQuantity((bytes+1<<20-1)>>20<<20, resource.BinarySI)
}

// reportRemoval logs and records each removal of a volume's data. The Event is about the volume, since the claim's
// namespace may be gone.
func (s *Storage) reportRemoval(stored local.Stored, why local.Reason) {
	v := Described(stored)
	if stored.IsSnapshot {
		v = snapshotSource(stored)
	}
	kind := corev1.EventTypeWarning
	if why == local.Expired || why == local.Purged || why == local.SnapshotDeleted {
		kind = corev1.EventTypeNormal
	}
	s.cfg.Log.Warn("removed the data of a volume", "data", storedName(stored), "bytes", stored.Size, "reason", string(why))
	s.cfg.Events.Event(v, kind, "VolumeDataRemoved", "node "+s.cfg.Node+" "+Removal(stored, why))
}

// release moves the data of a deleted volume to the trash if its reclaim policy is Delete, and otherwise leaves them.
func (s *Storage) release(ctx context.Context, v *corev1.PersistentVolume) error {
	handle := claims.Handle(v)
	if err := s.CheckOwner(v); errors.Is(err, errForeignData) {
		return nil
	} else if err != nil {
		return err
	}
	shared := slices.ContainsFunc(list[*corev1.PersistentVolume](s), func(o *corev1.PersistentVolume) bool {
		return o.Name != v.Name && claims.Handle(o) == handle && claims.Home(o) == s.cfg.Node
	})
	if shared || v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		if !s.cfg.Local.Has(handle) {
			return nil
		}
		if claims.Replicated(v) && !shared { // so that another volume can take the data
			err := s.Replicas.Discard(ctx, v, func() error { return s.cfg.Local.MakePlain(handle) })
			if err != nil && !errors.Is(err, local.ErrIncomplete) {
				return err
			}
		}
		if !shared { // the volume may have changed just before its deletion
			if err := s.cfg.Local.Describe(handle, claims.Description(v)); err != nil && !writable.Full(err) {
				return err
			}
		}
		s.cfg.Events.Event(v, corev1.EventTypeNormal, "VolumeDataRetained",
			fmt.Sprintf("node %s retains the data of %s: `wherry volume list` shows them", s.cfg.Node, dataOf(v)))
		return nil
	}
	h, err := s.hold(ctx, v.Name)
	if err != nil {
		return err
	}
	defer h.Release()
	if len(h.Pods) > 0 { // deleted by force, and still running
		return s.used(v.Name, h.Pods)
	}
	had := s.cfg.Local.Has(handle)
	err = s.Replicas.Discard(ctx, v, func() error { return s.cfg.Local.Delete(handle, claims.Description(v)) })
	if err != nil || !had {
		return err
	}
	s.cfg.Log.Info("moved the data of a volume to the trash", "data", dataOf(v))
	s.cfg.Events.Event(v, corev1.EventTypeNormal, "VolumeDataTrashed",
		fmt.Sprintf("node %s moved the data of %s to its trash: `wherry volume undelete` brings them back", s.cfg.Node, dataOf(v)))
	return nil
}

// problem returns the reason and the message of the Event about the disk of the volumes, or "".
func (s *Storage) problem() (reason, message string) {
	if err := s.cfg.Local.Ready(); err != nil {
		return "VolumeDirMissing", err.Error()
	}
	if size, over := s.cfg.Local.Oversized(); over {
		return "VolumeTrashLarge", fmt.Sprintf("deleted volumes use %s, more than volume-trash-size: they stay until their time is over "+
			"or the space is needed, and `wherry volume purge` removes them now", quantity(size))
	}
	return "", ""
}

// reminder is the last Event about the disk of the volumes.
type reminder struct {
	reason string
	at     time.Time
}

// remind records an Event while the disk of the volumes has a problem.
func (s *Storage) remind(last reminder) reminder {
	reason, message := s.problem()
	if reason != last.reason {
		s.cfg.StatusChanged.Send()
	} else if time.Since(last.at) < remindEvery {
		return last
	}
	if reason != "" {
		s.cfg.Log.Warn("the disk of the volumes needs attention", "reason", reason, "problem", message)
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: s.cfg.Node, UID: types.UID(s.cfg.Node)}}
		s.cfg.Events.Event(node, corev1.EventTypeWarning, reason, message)
	}
	return reminder{reason, time.Now()}
}
