package volume

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// volume brings a volume's phase up to date, and reclaims the volume if its claim is gone.
func (c *controller) volume(ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume) error {
	switch {
	case abandoned(s, v):
		return dropFinalizer(ctx, c.write, v.DeepCopy(), claims.DataFinalizer)
	case v.DeletionTimestamp != nil && v.Status.Phase != corev1.VolumeBound && slices.Contains(v.Finalizers, claims.VolumeFinalizer):
		return dropFinalizer(ctx, c.write, v.DeepCopy(), claims.VolumeFinalizer)
	}
	ref := v.Spec.ClaimRef
	if ref == nil || ref.UID == "" {
		return c.volumePhase(ctx, v, corev1.VolumeAvailable, nil)
	}
	claim, err := find[corev1.PersistentVolumeClaim](s, api.Key{Resource: claimsResource, Namespace: ref.Namespace, Name: ref.Name})
	if err != nil {
		return err
	}
	switch {
	case claim == nil || claim.UID != ref.UID:
		return c.release(ctx, v)
	case claim.Spec.VolumeName == "":
		return nil // the claim's reconciliation completes the binding
	case claim.Spec.VolumeName == v.Name:
		// Package volumestamp updates a signed template, in one write with its stamp.
		isSigned := metav1.HasAnnotation(v.ObjectMeta, claims.StampAnnotation) && !claims.ForPod(claim)
		if next := claims.WithTemplate(v, claim); next != v && !isSigned {
			_, err := c.write.Update(ctx, next)
			return apierr.IgnoreNotFound(err) // the update triggers another round
		}
		return c.volumePhase(ctx, v, corev1.VolumeBound, nil)
	case v.Annotations[claims.ProvisionedBy] != "" && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete:
		return c.release(ctx, v) // provisioned for this claim, which was bound to another volume
	}
	return c.unbind(ctx, v)
}

// abandoned reports whether a deleted volume waits for the removal of its data by a node that no longer
// exists.
func abandoned(s *store.Snapshot, v *corev1.PersistentVolume) bool {
	if v.DeletionTimestamp == nil || !slices.Contains(v.Finalizers, claims.DataFinalizer) {
		return false
	}
	rules := placement.RulesOfVolume(v)
	for r := range s.Scan("nodes", "", api.Key{}) {
		if node, err := store.Decode[*corev1.Node](s, r); err != nil || rules.Allow(node) {
			return false
		}
	}
	return true
}

// unbind frees a volume from a claim that is bound to another volume. A reservation by a user remains.
func (c *controller) unbind(ctx context.Context, v *corev1.PersistentVolume) error {
	next := v.DeepCopy()
	if metav1.HasAnnotation(v.ObjectMeta, claims.BoundByController) {
		next.Spec.ClaimRef = nil
		delete(next.Annotations, claims.BoundByController)
	} else {
		next.Spec.ClaimRef.UID = ""
	}
	obj, err := c.write.Update(ctx, next)
	if err != nil {
		return err
	}
	return c.volumePhase(ctx, obj.(*corev1.PersistentVolume), corev1.VolumeAvailable, nil)
}

// release marks a volume whose claim is gone as released, and applies its reclaim policy.
func (c *controller) release(ctx context.Context, v *corev1.PersistentVolume) error {
	if v.Status.Phase != corev1.VolumeReleased && v.Status.Phase != corev1.VolumeFailed {
		return c.volumePhase(ctx, v, corev1.VolumeReleased, nil) // the update triggers another round
	}
	if v.DeletionTimestamp != nil {
		return nil
	}
	by := v.Annotations[claims.ProvisionedBy]
	switch v.Spec.PersistentVolumeReclaimPolicy {
	case corev1.PersistentVolumeReclaimRecycle:
		return c.volumePhase(ctx, v, corev1.VolumeFailed, warning("VolumeFailedRecycle", "No recycler plugin found for the volume!"))
	case corev1.PersistentVolumeReclaimDelete:
		if v.Spec.CSI != nil && v.Spec.CSI.Driver == claims.LocalDriver {
			return apierr.IgnoreNotFound(c.write.Delete(ctx, volumeKey(v.Name),
				metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(v.UID))}))
		}
		if by == "" { // otherwise, the provisioner deletes the volume
			return c.volumePhase(ctx, v, corev1.VolumeFailed, warning("VolumeFailedDelete",
				"error getting deleter volume plugin for volume %q: no deletable volume plugin matched", v.Name))
		}
	}
	return nil
}

// volumePhase sets the phase of a volume, and records e if the phase changed.
func (c *controller) volumePhase(ctx context.Context, v *corev1.PersistentVolume, phase corev1.PersistentVolumePhase, e *event) error {
	if v.Status.Phase == phase {
		return nil
	}
	next := v.DeepCopy()
	next.Status.Phase = phase
	next.Status.Message = ""
	next.Status.Reason = ""
	if e != nil {
		next.Status.Message = e.message
	}
	if _, err := c.write.UpdateStatus(ctx, next); err != nil {
		return apierr.IgnoreNotFound(err)
	}
	if e != nil {
		c.events.Event(v, e.kind, e.reason, e.message)
	}
	return nil
}
