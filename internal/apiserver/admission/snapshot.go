package admission

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// chargeSnapshot owns the annotation by which a VolumeSnapshot of a local volume counts against quotas. A new snapshot
// gets the size of its volume. Until the snapshot is ready, a write that changes the annotation raises it to that size;
// the controller asks so if the volume has appeared or grown since. Every other change is undone.
func chargeSnapshot(r *Request) error {
	obj, ok := r.Object.(*api.Dynamic)
	if !ok || r.Kind.KeyResource() != snapshots.Resource {
		return nil
	}
	var old metav1.Object = &metav1.ObjectMeta{}
	if r.Old != nil {
		old = r.Old
		if old.GetAnnotations()[snapshots.ChargeAnnotation] == obj.Annotations[snapshots.ChargeAnnotation] {
			return nil
		}
	}
	charge, charged := snapshots.ChargeOf(old)
	if v := volumeToCharge(r, obj); v != nil {
		// A charge only rises: a user could otherwise free quota that the snapshot still takes up.
		if current := SnapshotCharge(r.Snapshot, v); !charged || current.Covers(charge) {
			charge = current
			charged = true
		}
	}
	delete(obj.Annotations, snapshots.ChargeAnnotation)
	if charged {
		metav1.SetMetaDataAnnotation(&obj.ObjectMeta, snapshots.ChargeAnnotation, charge.String())
	}
	return nil
}

// SnapshotCharge returns the charge for a snapshot of a bound volume. After its claim's request was lowered, the data may be as large
// as the allocated size.
func SnapshotCharge(s *store.Snapshot, v *corev1.PersistentVolume) snapshots.Charge {
	charge := snapshots.ChargeFor(v)
	key := api.Key{Resource: claimsObject, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name}
	if c, ok := s.Lookup(key).(*corev1.PersistentVolumeClaim); ok && c.Status.AllocatedResources.Storage().Cmp(charge.Size) > 0 {
		charge.Size = c.Status.AllocatedResources.Storage().DeepCopy()
	}
	return charge
}

// volumeToCharge returns the local volume of which a snapshot has yet to be taken, or nil.
func volumeToCharge(r *Request, obj *api.Dynamic) *corev1.PersistentVolume {
	s, err := snapshots.Typed[snapshots.Snapshot](obj)
	if err != nil || snapshots.Ready(s) || s.DeletionTimestamp != nil { // validation reports what cannot be decoded
		return nil
	}
	return LocalVolumeOf(r.Snapshot, s.Namespace, snapshots.ClaimOf(s))
}

// LocalVolumeOf returns the volume of a claim if both exist and a node stores the volume. Otherwise it returns nil.
func LocalVolumeOf(s *store.Snapshot, namespace, name string) *corev1.PersistentVolume {
	c, ok := s.Lookup(api.Key{Resource: claimsObject, Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
	if !ok {
		return nil
	}
	v, err := VolumeOf(s, c)
	if err != nil || claims.Handle(v) != v.Name {
		return nil
	}
	return v
}

// warnOfLostSnapshots warns once if the deletion of a namespace removes the data of snapshots.
func warnOfLostSnapshots(r *Request, namespace string) {
	var lost []string
	for record := range r.Snapshot.Scan(snapshots.Resource, namespace, api.Key{}) {
		s, err := snapshots.Decode[snapshots.Snapshot](record)
		if err != nil {
			continue // a damaged object must not prevent the deletion
		}
		c, err := snapshots.GetContent(r.Snapshot, snapshots.ContentName(s))
		hasData := err == nil && snapshots.Reserved(c, s) && snapshots.Taken(c)
		if hasData && c.Spec.DeletionPolicy == "Delete" {
			lost = append(lost, s.Name)
		}
	}
	if len(lost) == 0 {
		return
	}
	what := fmt.Sprintf("snapshot %q", lost[0])
	if len(lost) > 1 {
		what += fmt.Sprintf(" and %d more", len(lost)-1)
	}
	r.Warnings = append(r.Warnings, "the deletion of "+what+" cannot be undone: snapshots do not go to the trash")
}

// snapshotUsage returns the usage of a VolumeSnapshot.
func snapshotUsage(snapshot api.Object) corev1.ResourceList {
	charge, ok := snapshots.ChargeOf(snapshot)
	if !ok {
		return corev1.ResourceList{}
	}
	used := corev1.ResourceList{corev1.ResourceRequestsStorage: charge.Size}
	for _, class := range claims.ChargedClasses(charge.Class) {
		used[corev1.ResourceName(class+classInfix)+corev1.ResourceRequestsStorage] = charge.Size
	}
	return used
}
