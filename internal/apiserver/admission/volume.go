package admission

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// protectVolumes adds the finalizers that keep claims, volumes and VolumeAttributesClasses while they are in use.
// A delete that has to wait for pods warns about them, and so does a delete that cannot be undone.
func protectVolumes(r *Request) error {
	if r.Subresource != "" {
		return nil
	}
	switch r.Operation {
	case Create:
		switch o := r.Object.(type) {
		case *corev1.PersistentVolumeClaim:
			addFinalizer(o, claims.Finalizer)
		case *corev1.PersistentVolume:
			addFinalizer(o, claims.VolumeFinalizer)
		case *storagev1.VolumeAttributesClass:
			addFinalizer(o, claims.AttributesFinalizer)
		}
	case Delete:
		warnOfLoss(r)
		if c, ok := r.Old.(*corev1.PersistentVolumeClaim); ok && slices.Contains(c.Finalizers, claims.Finalizer) {
			if pods := UsersOf(r.Snapshot, c); len(pods) > 0 {
				r.Warnings = append(r.Warnings, fmt.Sprintf("claim %q is in use: it is removed when these pods are gone: %s",
					c.Name, strings.Join(pods, ", ")))
			}
		}
	}
	return nil
}

// warnOfLoss warns about the volumes and snapshots whose data a delete removes for good.
func warnOfLoss(r *Request) {
	warn := func(claim *corev1.PersistentVolumeClaim) {
		v, err := store.Get[*corev1.PersistentVolume](r.Snapshot, api.Key{Resource: "persistentvolumes", Name: claim.Spec.VolumeName})
		if err != nil || !claims.Reserved(v, claim) { // a volume that is about to be bound counts too
			return
		}
		if why := loss(r.Snapshot, v); why != "" {
			r.Warnings = append(r.Warnings, fmt.Sprintf("the deletion of claim %q cannot be undone: %s", claim.Name, why))
		}
	}
	switch o := r.Old.(type) {
	case *corev1.PersistentVolumeClaim:
		warn(o)
	case *corev1.PersistentVolume:
		if why := loss(r.Snapshot, o); why != "" {
			r.Warnings = append(r.Warnings, fmt.Sprintf("the deletion of volume %q cannot be undone: %s", o.Name, why))
		}
	case *corev1.Namespace:
		for record := range r.Snapshot.Scan("persistentvolumeclaims", o.Name, api.Key{}) {
			if c, err := store.Decode[*corev1.PersistentVolumeClaim](r.Snapshot, record); err == nil {
				warn(c)
			}
		}
		warnOfLostSnapshots(r, o.Name)
	}
}

// loss returns why the data of a volume cannot be brought back after its deletion, or "".
func loss(s *store.Snapshot, v *corev1.PersistentVolume) string {
	if v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		return ""
	}
	if claims.LocalNode(v) == "" {
		if by := v.Annotations[claims.ProvisionedBy]; by != "" {
			return fmt.Sprintf("its reclaim policy is Delete, so %s deletes the data", by)
		}
		return ""
	}
	node, err := store.Get[*corev1.Node](s, api.Key{Resource: "nodes", Name: claims.Home(v)})
	if err != nil || node.Annotations[claims.NoTrash] == "" {
		return ""
	}
	return fmt.Sprintf("node %s does not keep deleted data, since %.100s", node.Name, node.Annotations[claims.NoTrash])
}

func addFinalizer(obj api.Object, name string) {
	if have := obj.GetFinalizers(); !slices.Contains(have, name) {
		obj.SetFinalizers(append(have, name))
	}
}

// VolumeOf is claims.VolumeOf for a snapshot.
func VolumeOf(s *store.Snapshot, c *corev1.PersistentVolumeClaim) (*corev1.PersistentVolume, error) {
	return claims.VolumeOf(c, func(name string) (*corev1.PersistentVolume, error) {
		return store.Get[*corev1.PersistentVolume](s, api.Key{Resource: "persistentvolumes", Name: name})
	})
}

// UsersOf returns the names of the pods that use a claim.
func UsersOf(s *store.Snapshot, c *corev1.PersistentVolumeClaim) []string {
	var names []string
	for r := range s.Scan("pods", c.Namespace, api.Key{}) {
		if p, err := store.Decode[*corev1.Pod](s, r); err == nil && claims.InUse(c, p) {
			names = append(names, p.Name)
		}
	}
	return names
}

// warnOfIdleGrowth warns about a new annotation claims.Grow that the claim's class cannot serve.
func warnOfIdleGrowth(r *Request, c *corev1.PersistentVolumeClaim) error {
	old, ok := r.Old.(*corev1.PersistentVolumeClaim)
	grewBefore := ok && claims.Grows(old)
	if !claims.Grows(c) || grewBefore {
		return nil
	}
	class, err := StorageClassOf(r.Snapshot, c)
	builtIn := class != nil && class.Provisioner == claims.LocalDriver
	if err == nil && !builtIn {
		r.Warnings = append(r.Warnings, fmt.Sprintf("metadata.annotations[%s]: has no effect; use a StorageClass with the provisioner %s",
			claims.Grow, claims.LocalDriver))
	}
	return err
}

// keepGrownSize undoes a smaller request that validation would refuse, if the claim grows by itself. Its manifest can
// then be applied again.
func keepGrownSize(r *Request, c, old *corev1.PersistentVolumeClaim) {
	size, has := c.Spec.Resources.Requests[corev1.ResourceStorage]
	grown := old.Spec.Resources.Requests.Storage()
	shrinks := has && size.Sign() > 0 && size.Cmp(*grown) < 0
	// Validation accepts a smaller request that still exceeds the capacity: it takes back a part of a pending expansion.
	refused := shrinks && size.Cmp(*old.Status.Capacity.Storage()) <= 0
	if !refused || !claims.Grows(c) {
		return
	}
	c.Spec.Resources.Requests[corev1.ResourceStorage] = grown.DeepCopy()
	r.Warnings = append(r.Warnings, fmt.Sprintf(
		"spec.resources.requests.storage: stays at %s, since claim %q has grown and cannot shrink; write that size into its manifest",
		grown, c.Name))
}

// growClaim rejects the expansion of a claim unless its class allows expansion. Validation
// rejects shrinking.
func growClaim(r *Request) error {
	c, ok := r.Object.(*corev1.PersistentVolumeClaim)
	if !ok || r.Subresource != "" {
		return nil
	}
	if err := warnOfIdleGrowth(r, c); err != nil || r.Operation != Update {
		return err
	}
	old := r.Old.(*corev1.PersistentVolumeClaim)
	keepGrownSize(r, c, old)
	if c.Spec.Resources.Requests.Storage().Cmp(*old.Spec.Resources.Requests.Storage()) <= 0 {
		return nil
	}
	refuse := func(why string) error { return apierr.Forbidden(r.Kind.KeyResource(), c.Name, errors.New(why)) }
	if old.Status.Phase != corev1.ClaimBound {
		return refuse("Only bound persistent volume claims can be expanded")
	}
	class, err := StorageClassOf(r.Snapshot, old)
	if err != nil {
		return err
	}
	if class == nil || class.AllowVolumeExpansion == nil || !*class.AllowVolumeExpansion {
		return refuse("only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize")
	}
	return nil
}
