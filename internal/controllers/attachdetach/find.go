package attachdetach

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// isNeeded reports whether a pod on an attachment's node uses any of the volumes that share the attachment. If the driver no longer
// requires attachments, only starting pods count: the node may be in the middle of mounting the attached volume.
func isNeeded(s *store.Snapshot, a *storagev1.VolumeAttachment) (bool, error) {
	required := attaches(s, a.Spec.Attacher)
	needs := func(p *corev1.Pod) bool { return required || p.Status.Phase == corev1.PodPending }
	all, err := store.List[*corev1.PersistentVolume](s, volumesResource, "")
	if err != nil {
		return false, err
	}
	for _, v := range all {
		if !claims.Attaches(a, v) {
			continue
		}
		users, err := usersOf(s, v)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(users[a.Spec.NodeName], needs) {
			return true, nil
		}
	}
	return false, nil
}

// usersOf returns the pods that use a volume, by node. Pods that have ended do not count.
func usersOf(s *store.Snapshot, v *corev1.PersistentVolume) (map[string][]*corev1.Pod, error) {
	out := map[string][]*corev1.Pod{}
	ref := v.Spec.ClaimRef
	if ref == nil {
		return out, nil
	}
	key := api.Key{Resource: claimsResource, Namespace: ref.Namespace, Name: ref.Name}
	if claim := s.Lookup(key); claim != nil && claim.GetUID() != ref.UID { // the pods use another volume
		return out, nil
	}
	for r := range s.Scan("pods", ref.Namespace, api.Key{}) {
		node := r.Index.Fields.Get("spec.nodeName")
		if node == "" {
			continue
		}
		p, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			return nil, err
		}
		if podstate.Done(p) {
			continue
		}
		for _, u := range claims.OfPod(p) {
			if u.Claim == ref.Name {
				out[node] = append(out[node], p)
			}
		}
	}
	return out, nil
}

// attaches reports whether the volumes of a driver have to be attached.
func attaches(s *store.Snapshot, driver string) bool {
	if driver == claims.LocalDriver {
		return false
	}
	d, err := store.Get[*storagev1.CSIDriver](s, api.Key{Resource: driversResource, Name: driver})
	return err != nil || ptr.Deref(d.Spec.AttachRequired, true) // without a CSIDriver, Kubernetes attaches too
}

// podChanged returns the volumes of a pod that was bound to a node or has ended.
func podChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	same := func(field string) bool { return e.Old.Index.Fields.Get(field) == e.New.Index.Fields.Get(field) }
	updated := e.Old != nil && e.New != nil
	if updated && same("spec.nodeName") && same("status.phase") {
		return nil
	}
	r := e.New
	if r == nil {
		r = e.Old
	}
	p, err := store.Decode[*corev1.Pod](s, r)
	if err != nil {
		return nil
	}
	var keys []reconcile.Key
	for _, u := range claims.OfPod(p) {
		c, err := store.Get[*corev1.PersistentVolumeClaim](s, api.Key{Resource: claimsResource, Namespace: p.Namespace, Name: u.Claim})
		if err == nil && c.Spec.VolumeName != "" {
			keys = append(keys, reconcile.Key{Name: c.Spec.VolumeName})
		}
	}
	return keys
}

// claimChanged returns the volume of a claim.
func claimChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	r := e.New
	if r == nil {
		r = e.Old
	}
	c, err := store.Decode[*corev1.PersistentVolumeClaim](s, r)
	if err != nil || c.Spec.VolumeName == "" {
		return nil
	}
	return []reconcile.Key{{Name: c.Spec.VolumeName}}
}

// attachmentChanged returns the volume that an attachment names and, after its deletion, the other volumes with the same handle.
func attachmentChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	if name := cmp.Or(e.New, e.Old).Index.Fields.Get("spec.source.persistentVolumeName"); name != "" {
		keys = append(keys, reconcile.Key{Name: name})
	}
	if e.New != nil {
		return keys
	}
	a, err := store.Decode[*storagev1.VolumeAttachment](s, e.Old)
	if err != nil {
		return keys
	}
	attached := func(v *corev1.PersistentVolume) bool { return claims.Attaches(a, v) }
	return append(keys, reconcile.KeysWhere(s, volumesResource, attached)...)
}

// nodeChanged returns the volumes that are attached to a node.
func nodeChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.ByField(attachmentsResource, "spec.nodeName", e.Key().Name) {
		keys = append(keys, reconcile.Key{Name: r.Index.Fields.Get("spec.source.persistentVolumeName")})
	}
	return keys
}

// driverChanged returns the volumes of a driver.
func driverChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	return reconcile.KeysWhere(s, volumesResource, func(v *corev1.PersistentVolume) bool {
		return v.Spec.CSI != nil && v.Spec.CSI.Driver == e.Key().Name
	})
}
