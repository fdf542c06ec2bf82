package storage

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Copies implements nodeservice.VolumeData. It does not depend on the assignment, which may be older or newer than the caller's state.
func (d *Data) Copies() ([]points.Report, error) { return d.copies.get(d.readCopies) }

func (d *Data) readCopies() ([]points.Report, error) {
	live, err := d.local.Images.List()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	trash, err := d.local.Trash.List()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	snapshots, err := d.local.Snapshots.List()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	isIncomplete := func(stored local.Stored) bool { return stored.Incomplete }
	var reports []points.Report
	for _, stored := range slices.DeleteFunc(live, isIncomplete) {
		reports = append(reports, reportOf(points.Volume, stored, stored.Written))
	}
	for _, stored := range slices.DeleteFunc(trash, isIncomplete) {
		reports = append(reports, reportOf(points.Trash, stored, cmp.Or(stored.At, stored.Written)))
	}
	for _, stored := range snapshots {
		reports = append(reports, reportOf(points.Snapshot, stored.Stored, stored.Taken))
	}
	return reports, nil
}

func reportOf(form points.Form, stored local.Stored, at time.Time) points.Report {
	about := Described(stored)
	_, suffix := points.ClaimOf(about)
	return points.Report{
		Form:     form,
		Handle:   stored.Handle,
		Stamp:    about.Annotations[claims.StampAnnotation],
		Suffix:   suffix,
		Time:     at,
		Bytes:    stored.Size,
		Capacity: stored.Capacity,
	}
}

// described returns the description for the present data of a volume.
func (g *guard) described(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	return g.stamped(claims.Description(v), v)
}

// stamped returns about, or a copy of it, with the stamp for the present data of a volume. The data keep their own stamp while the
// volume has none, or may have an outdated stamp: it is the only evidence that they are newer than a restored state.
func (g *guard) stamped(about, v *corev1.PersistentVolume) *corev1.PersistentVolume {
	if v.Annotations[claims.StampAnnotation] != "" && !claims.HoldOf(v).Unsettled() {
		return about
	}
	next := about.DeepCopy()
	delete(next.Annotations, claims.StampAnnotation)
	stored, err := g.description(cmp.Or(claims.Handle(v), v.Name))
	if err == nil && stored.Annotations[claims.StampAnnotation] != "" { // data without a stamp can still be brought back by hand
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, claims.StampAnnotation, stored.Annotations[claims.StampAnnotation])
	}
	return next
}
