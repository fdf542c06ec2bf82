package volumestamp

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

var claimKey = api.Key{Resource: claimsResource, Namespace: "default", Name: "data"}

// deleting begins the deletion of an object, in a state in which the volume has a reclaim policy.
func (b *bed) deleting(key api.Key, policy corev1.PersistentVolumeReclaimPolicy) {
	v := b.volume().DeepCopy()
	v.Spec.PersistentVolumeReclaimPolicy = policy
	b.update(v)
	obj := b.snapshot().Lookup(key).DeepCopyObject().(api.Object)
	obj.SetDeletionTimestamp(new(metav1.Now())) // the API refuses to delete the namespace default
	kind, _ := b.snapshot().Codec().Kinds().Of(obj)
	record, err := kind.Record(obj)
	b.no(err)
	b.commit(store.Change{Op: store.Put, Key: key, Record: record})
}

func (b *bed) commit(change store.Change) {
	b.Helper()
	_, err := b.store.Commit(b.Context(), store.Command{Changes: []store.Change{change}})
	b.no(err)
}

// hasUndeleted gives a node the volume's data, with the stamp of a later claim.
func (b *bed) hasUndeleted(node string) {
	b.has(node, points.Volume, "v")
	data := b.nodes[node].Copies[0]
	stamp, _ := claims.VerifyStamp(b.lineage.Key, data.GetStamp())
	stamp.ClaimUID = "later"
	data.Stamp = stamp.Sign(b.lineage.Key)
}

// reclaim removes the claim and deletes its volume, as the volume controller would, with a round after each step.
func (b *bed) reclaim() {
	b.round()
	b.commit(store.Change{Op: store.Delete, Key: claimKey})
	b.round()
	b.no(b.admin.Delete(b.Context(), api.Key{Resource: volumesResource, Name: "v"}, metav1.DeleteOptions{}))
	b.round()
	v := b.volume().DeepCopy()
	v.Finalizers = []string{claims.DataFinalizer}
	b.update(v)
	b.round()
}

func TestStateThatWasSavedDuringADeletion(t *testing.T) {
	for _, key := range []api.Key{claimKey, {Resource: "namespaces", Name: "default"}} {
		run(t, "undeleted data outlive the deletion of "+key.Resource, func(b *bed) {
			b.deleting(key, corev1.PersistentVolumeReclaimDelete)
			b.hasUndeleted("n1")
			b.rewind()
			b.reclaim()
			if v := b.volume(); v != nil {
				b.Errorf("the volume is left to its node, with the hold %+v", claims.HoldOf(v))
			}
		})
	}
	run(t, "other data go to the trash with their own stamp, once their node has answered", func(b *bed) {
		b.deleting(claimKey, corev1.PersistentVolumeReclaimDelete)
		b.has("n1", points.Volume, "v")
		b.nodes["n1"].Away = true
		b.rewind()
		b.reclaim()
		b.wantHold(claims.Searching)
		b.nodes["n1"].Away = false
		b.round()
		b.wantHold("")
		if got := b.volume().Finalizers; !slices.Contains(got, claims.DataFinalizer) || b.stamp().Generation != 0 {
			b.Errorf("the volume has the finalizers %q and the stamp %+v, want that of the data and no stamp", got, b.stamp())
		}
	})
	run(t, "pods go on with a claim that still waits for them", func(b *bed) {
		b.deleting(claimKey, corev1.PersistentVolumeReclaimDelete)
		b.has("n1", points.Volume, "v")
		b.rewind()
		b.round()
		b.wantHold("")
	})
	run(t, "the claim does not take the data of its successor along", func(b *bed) {
		b.deleting(claimKey, corev1.PersistentVolumeReclaimDelete)
		b.hasUndeleted("n2")
		b.rewind()
		b.round()
		if got := claims.TransferOf(b.volume()); got.ID != "" {
			b.Errorf("the volume has the transfer %+v", got)
		}
	})
	policies := []corev1.PersistentVolumeReclaimPolicy{corev1.PersistentVolumeReclaimDelete, corev1.PersistentVolumeReclaimRetain}
	for _, policy := range policies {
		run(t, "a new claim asks while the former volume exists with the policy "+string(policy), func(b *bed) {
			claim := claims.Template(findClaim(b.snapshot(), "default", "data"))
			b.deleting(claimKey, policy)
			b.hasUndeleted("n1")
			b.rewind()
			b.commit(store.Change{Op: store.Delete, Key: claimKey})
			w := claims.LocalVolume("w", b.create(claim).(*corev1.PersistentVolumeClaim), &storagev1.StorageClass{}, "n1")
			b.create(claims.WithHold(w, claims.Hold{Reason: claims.Searching, New: true}))
			b.round()
			got := claims.HoldOf(findVolume(b.snapshot(), "w"))
			if want := []claims.Choice{{Volume: "v", Node: "n1"}}; !slices.Equal(got.Choices, want) {
				b.Errorf("the new claim has the hold %+v, want the choices %+v", got, want)
			}
		})
	}
}
