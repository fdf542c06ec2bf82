package storage

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// reportLag is how long the deletion of a volume waits for the Node to show its protected data.
const reportLag = 3 * time.Second

// Unclaimed returns the value of the annotation claims.UnclaimedAnnotation.
func (s *Storage) Unclaimed() (string, error) {
	protected, err := s.cfg.Local.Trash.Protected(time.Now())
	if err != nil {
		return "", err
	}
	orphans, err := s.guard.orphans()
	if err != nil {
		return "", err
	}
	var all []claims.UnclaimedData
	for _, p := range protected {
		d := unclaimedData(p.Stored)
		d.Held = p.Held
		d.Deleted = p.At.UTC()
		all = append(all, d)
	}
	for _, orphan := range orphans {
		if !orphan.Incomplete {
			d := unclaimedData(orphan)
			d.Retained = true
			all = append(all, d)
		}
	}
	return claims.FormatUnclaimed(all), nil
}

// CheckTrashShare returns an error if the node would have to create a volume for a namespace whose share of the trash is full.
func (s *Storage) CheckTrashShare(v *corev1.PersistentVolume) error {
	if handle := claims.Handle(v); handle == "" || s.cfg.Local.Has(handle) {
		return nil
	}
	return s.guard.checkTrashShare(v)
}

func (g *guard) checkTrashShare(v *corev1.PersistentVolume) error {
	if v.Spec.ClaimRef == nil {
		return nil
	}
	return g.local.Trash.CheckShare(v.Spec.ClaimRef.Namespace)
}

func unclaimedData(stored local.Stored) claims.UnclaimedData {
	v := Described(stored)
	claim, suffix := points.ClaimOf(v)
	d := claims.UnclaimedData{Volume: stored.Handle, Claim: claim, Bytes: stored.Size, Replaced: suffix != ""}
	if ref := v.Spec.ClaimRef; ref != nil {
		d.Namespace = ref.Namespace
	}
	return d
}

// awaitReport waits until the Node shows the space that a deleted volume's data hold. The scheduler would otherwise give that space
// to a new claim as soon as the volume is gone, and the claim would wait here although another node may have room.
func (r *reclaimer) awaitReport(ctx context.Context, handle string) {
	protected, _ := r.local.Trash.Protected(time.Now()) // the data are safe without the report
	for _, p := range protected {
		if p.Handle != handle || p.Held == 0 {
			continue
		}
		r.statusChanged.Send()
		for deadline := time.Now().Add(reportLag); time.Now().Before(deadline); {
			self, known := get[*corev1.Node](r.assigned, "", r.node)
			if !known || claims.UnclaimedOn(self).HeldBy(handle) > 0 || !wake.Sleep(ctx, volumePoll) {
				return
			}
		}
	}
}
