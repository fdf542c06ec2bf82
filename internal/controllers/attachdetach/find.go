package attachdetach

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// attachments returns the attachments of a volume.
func attachments(s *store.Snapshot, volume string) ([]*storagev1.VolumeAttachment, error) {
	var out []*storagev1.VolumeAttachment
	for r := range s.ByField(attachmentsResource, "spec.source.persistentVolumeName", volume) {
		a, err := store.Decode[*storagev1.VolumeAttachment](s, r)
		if err != nil {
			return nil, err
		}
		out = append(out, a)
	}
	return out, nil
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
	d, err := store.Get[*storagev1.CSIDriver](s, api.Key{Resource: driversResource, Name: driver})
	return driver != claims.LocalDriver && (err != nil || ptr.Deref(d.Spec.AttachRequired, true))
}

// podChanged returns the volumes of a pod that was bound to a node or has ended.
func podChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.Old != nil && e.New != nil && e.Old.Index.Fields.Get("spec.nodeName") == e.New.Index.Fields.Get("spec.nodeName") &&
		e.Old.Index.Fields.Get("status.phase") == e.New.Index.Fields.Get("status.phase") {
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

// attachmentChanged returns the volume of an attachment.
func attachmentChanged(e store.Event, _ *store.Snapshot) []reconcile.Key {
	r := e.New
	if r == nil {
		r = e.Old
	}
	if name := r.Index.Fields.Get("spec.source.persistentVolumeName"); name != "" {
		return []reconcile.Key{{Name: name}}
	}
	return nil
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
	var keys []reconcile.Key
	for r := range s.Scan(volumesResource, "", api.Key{}) {
		if v, err := store.Decode[*corev1.PersistentVolume](s, r); err == nil && v.Spec.CSI != nil && v.Spec.CSI.Driver == e.Key().Name {
			keys = append(keys, reconcile.Key{Name: v.Name})
		}
	}
	return keys
}
