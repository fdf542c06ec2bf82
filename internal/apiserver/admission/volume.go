package admission

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// protectVolumes adds the finalizers that keep a claim while pods use it, and a volume while it is bound. A delete that
// has to wait for pods warns about them.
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
		}
	case Delete:
		if c, ok := r.Old.(*corev1.PersistentVolumeClaim); ok && slices.Contains(c.Finalizers, claims.Finalizer) {
			if pods := UsersOf(r.Snapshot, c); len(pods) > 0 {
				r.Warnings = append(r.Warnings, fmt.Sprintf("claim %q is in use: it is removed when these pods are gone: %s",
					c.Name, strings.Join(pods, ", ")))
			}
		}
	}
	return nil
}

func addFinalizer(obj api.Object, name string) {
	if have := obj.GetFinalizers(); !slices.Contains(have, name) {
		obj.SetFinalizers(append(have, name))
	}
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

// growClaim rejects the expansion of a claim unless its class allows expansion. Validation
// rejects shrinking.
func growClaim(r *Request) error {
	c, ok := r.Object.(*corev1.PersistentVolumeClaim)
	if !ok || r.Operation != Update || r.Subresource != "" {
		return nil
	}
	old := r.Old.(*corev1.PersistentVolumeClaim)
	if c.Spec.Resources.Requests.Storage().Cmp(*old.Spec.Resources.Requests.Storage()) <= 0 {
		return nil
	}
	refuse := func(why string) error { return apierr.Forbidden(r.Kind.KeyResource(), c.Name, errors.New(why)) }
	if old.Status.Phase != corev1.ClaimBound {
		return refuse("Only bound persistent volume claims can be expanded")
	}
	class, err := store.Get[*storagev1.StorageClass](r.Snapshot, api.Key{Resource: storageClasses, Name: claims.ClassOf(old)})
	if apierr.IgnoreNotFound(err) != nil {
		return err
	}
	if err != nil || class.AllowVolumeExpansion == nil || !*class.AllowVolumeExpansion {
		return refuse("only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize")
	}
	return nil
}
