package volume

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// AttributesIdentity declares the name, user and rights of the controller that Attributes returns.
var AttributesIdentity = reconcile.NewIdentity("volumeattributesclass-protection").
	Allow("update", storagev1.GroupName, "volumeattributesclasses")

const attributesResource = "volumeattributesclasses.storage.k8s.io"

// Attributes returns the controller that finishes the deletion of a VolumeAttributesClass when no volume and no claim names
// the class.
//
// https://kubernetes.io/docs/concepts/storage/volume-attributes-classes/
func Attributes(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name: AttributesIdentity.Name,
		Inputs: []reconcile.Input{
			{Resource: attributesResource}, {Resource: claimsResource, Keys: deletedAttributes},
			{Resource: volumesResource, Keys: deletedAttributes},
		},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			class, err := store.Get[*storagev1.VolumeAttributesClass](s, api.Key{Resource: attributesResource, Name: key.Name})
			if err != nil {
				return 0, apierr.IgnoreNotFound(err)
			}
			if class.DeletionTimestamp == nil || !slices.Contains(class.Finalizers, claims.AttributesFinalizer) {
				return 0, nil
			}
			if used, err := attributesInUse(s, class.Name); used || err != nil {
				return 0, err
			}
			return 0, dropFinalizer(ctx, w, class.DeepCopy(), claims.AttributesFinalizer)
		},
	}
}

// deletedAttributes returns the VolumeAttributesClasses whose deletion has begun.
func deletedAttributes(_ store.Event, s *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.Scan(attributesResource, "", api.Key{}) {
		if r.Index.Deleting {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

// attributesInUse reports whether a volume or a claim has the VolumeAttributesClass, or is about to get it.
func attributesInUse(s *store.Snapshot, class string) (bool, error) {
	for r := range s.Scan(volumesResource, "", api.Key{}) {
		v, err := store.Decode[*corev1.PersistentVolume](s, r)
		if err != nil {
			return false, err
		}
		if ptr.Deref(v.Spec.VolumeAttributesClassName, "") == class {
			return true, nil
		}
	}
	for r := range s.Scan(claimsResource, "", api.Key{}) {
		c, err := store.Decode[*corev1.PersistentVolumeClaim](s, r)
		if err != nil {
			return false, err
		}
		if slices.Contains(claims.AttributeClasses(c), class) {
			return true, nil
		}
	}
	return false, nil
}
