package scheduler

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// storage is the part of a View that concerns persistent volumes.
type storage struct {
	claims     map[api.Key]*corev1.PersistentVolumeClaim
	volumes    map[api.Key]*corev1.PersistentVolume
	classes    map[api.Key]*storagev1.StorageClass
	drivers    map[api.Key]*storagev1.CSIDriver
	capacities map[api.Key]*storagev1.CSIStorageCapacity
	// limits holds the numbers of volumes that the drivers of a node can attach.
	limits map[api.Key]*storagev1.CSINode
	quotas map[api.Key]*corev1.ResourceQuota
	// promised holds the volumes that decisions have assigned to claims, until the store shows the binding.
	// The values are the claims' keys.
	promised map[string]api.Key
	// selected holds the nodes for which decisions have requested volumes, by claim, until the pods are bound.
	selected map[api.Key]string
}

func newStorage() storage {
	return storage{
		claims: map[api.Key]*corev1.PersistentVolumeClaim{}, volumes: map[api.Key]*corev1.PersistentVolume{},
		classes: map[api.Key]*storagev1.StorageClass{}, drivers: map[api.Key]*storagev1.CSIDriver{},
		capacities: map[api.Key]*storagev1.CSIStorageCapacity{}, limits: map[api.Key]*storagev1.CSINode{},
		promised: map[string]api.Key{}, selected: map[api.Key]string{}, quotas: map[api.Key]*corev1.ResourceQuota{},
	}
}

const (
	claimsResource     = "persistentvolumeclaims"
	volumesResource    = "persistentvolumes"
	classesResource    = "storageclasses.storage.k8s.io"
	driversResource    = "csidrivers.storage.k8s.io"
	capacitiesResource = "csistoragecapacities.storage.k8s.io"
	limitsResource     = "csinodes.storage.k8s.io"
	quotasResource     = "resourcequotas"
)

// apply updates the storage with a change of one of its resources.
func (s *storage) apply(codec *api.Codec, e store.Event) (hint, error) {
	key := e.Key()
	switch key.Resource {
	case claimsResource:
		return follow(s.claims, codec, e, func(c, old *corev1.PersistentVolumeClaim) bool {
			return claims.Bound(c) != claims.Bound(old) || c.Annotations[claims.SelectedNode] != old.Annotations[claims.SelectedNode]
		})
	case volumesResource:
		if e.New == nil {
			delete(s.volumes, key)
			return helpsVolumes, nil // frees room for other claims
		}
		return follow(s.volumes, codec, e, func(v, old *corev1.PersistentVolume) bool {
			// Each of these changes may let a waiting pod fit.
			return v.Status.Phase != old.Status.Phase || v.Spec.Capacity.Storage().Cmp(*old.Spec.Capacity.Storage()) < 0 ||
				!equality.Semantic.DeepEqual(v.Spec.NodeAffinity, old.Spec.NodeAffinity) || readySecondary(v) != readySecondary(old) ||
				!slices.Equal(claims.CopiesOf(v), claims.CopiesOf(old))
		})
	case classesResource:
		if e.New == nil && key.Name == claims.LocalPathClass {
			delete(s.classes, key)
			return helpsVolumes, nil // the class local serves its claims from now on
		}
		return follow(s.classes, codec, e, func(c, old *storagev1.StorageClass) bool {
			return !equality.Semantic.DeepEqual(c.AllowedTopologies, old.AllowedTopologies)
		})
	case driversResource:
		if e.New == nil {
			delete(s.drivers, key)
			return helpsVolumes, nil // its pods no longer wait for the driver
		}
		return follow(s.drivers, codec, e, func(d, old *storagev1.CSIDriver) bool { return !equality.Semantic.DeepEqual(d.Spec, old.Spec) })
	case capacitiesResource:
		return follow(s.capacities, codec, e, func(_, _ *storagev1.CSIStorageCapacity) bool { return true })
	case quotasResource:
		if e.New == nil {
			delete(s.quotas, key)
			return helpsVolumes, nil
		}
		return follow(s.quotas, codec, e, func(q, old *corev1.ResourceQuota) bool {
			return !equality.Semantic.DeepEqual(q.Spec, old.Spec) ||
				!maps.EqualFunc(storageUsed(q), storageUsed(old), resource.Quantity.Equal)
		})
	case limitsResource:
		return follow(s.limits, codec, e, func(n, old *storagev1.CSINode) bool { return !equality.Semantic.DeepEqual(n.Spec, old.Spec) })
	}
	return helpsNone, nil
}

// storageUsed returns the part of a quota's usage that is about storage. The rest changes with every pod.
func storageUsed(q *corev1.ResourceQuota) corev1.ResourceList {
	used := maps.Clone(q.Status.Used)
	maps.DeleteFunc(used, func(name corev1.ResourceName, _ resource.Quantity) bool {
		return !strings.HasSuffix(string(name), string(corev1.ResourceRequestsStorage))
	})
	return used
}

// follow applies a change to the objects of one kind. A new object, or a change for which helps returns true,
// may help pods with claims.
func follow[T any, P interface {
	*T
	api.Object
}](all map[api.Key]P, codec *api.Codec, e store.Event, helps func(now, old P) bool) (hint, error) {
	key := e.Key()
	if e.New == nil {
		delete(all, key)
		return helpsNone, nil
	}
	obj, err := codec.Decode(e.New)
	if err != nil {
		return helpsNone, err
	}
	now := obj.(P)
	old := all[key]
	all[key] = now
	if old == nil || helps(now, old) {
		return helpsVolumes, nil
	}
	return helpsNone, nil
}
