package restoreplan

import (
	"cmp"
	"context"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// future reads a state as if the planned objects had been written, so that each claim is placed with regard to the others, and to
// the templates that return. Dry runs go to the embedded API.
type future struct {
	transfers.Objects
	state   *store.Snapshot
	planned map[api.Key]api.Object
}

func resourceOf(t api.Target) string { return strings.TrimSuffix(t.Resource+"."+t.Group, ".") }

// Get implements transfers.Objects.
func (f *future) Get(_ context.Context, t api.Target) (api.Object, error) {
	key := api.Key{Resource: resourceOf(t), Namespace: t.Namespace, Name: t.Name}
	if obj, planned := f.planned[key]; planned {
		return obj, nil
	}
	return store.Get[api.Object](f.state, key)
}

// List implements transfers.Objects. It ignores the selection.
func (f *future) List(_ context.Context, t api.Target, _ api.Selection) ([]api.Object, error) {
	return f.list(resourceOf(t), t.Namespace), nil
}

// list returns the readable objects of a resource, ordered by name.
func (f *future) list(resource, namespace string) []api.Object {
	var all []api.Object
	for stored := range f.state.Scan(resource, namespace, api.Key{}) {
		if obj := f.state.Lookup(stored.Key); obj != nil && f.planned[stored.Key] == nil {
			all = append(all, obj)
		}
	}
	for key, obj := range f.planned {
		if key.Resource == resource && key.Namespace == namespace {
			all = append(all, obj)
		}
	}
	slices.SortFunc(all, func(a, b api.Object) int { return strings.Compare(a.GetName(), b.GetName()) })
	return all
}

// bind notes that a claim will have its volume on the target's node.
func (f *future) bind(t transfers.Target) {
	claim := t.Claim.DeepCopy()
	claim.UID = cmp.Or(claim.UID, "planned")
	claim.Spec.VolumeName = t.Volume.Name
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, claims.BindCompleted, "yes")
	volume := claims.Claimed(t.Volume, claim).DeepCopy()
	volume.Spec.NodeAffinity = claims.OnHost(t.Node)
	f.planned[api.Key{Resource: claimsResource, Namespace: claim.Namespace, Name: claim.Name}] = claim
	f.planned[api.Key{Resource: volumesResource, Name: volume.Name}] = volume
}
