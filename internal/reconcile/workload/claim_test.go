package workload

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
	"github.com/wherry-project/wherry/internal/store"
)

func TestPodIsDecodedOnlyForKindsOfItsNamespace(t *testing.T) {
	table := kinds.Table()
	s := store.NewLocal(api.NewCodec(table, 0))
	put := func(resource string, obj api.Object) *api.Record {
		k, _ := table.ByKey(resource)
		r, err := k.Record(obj)
		if err == nil {
			_, err = s.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	rs := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "1"}}
	e := store.Event{New: put("pods", &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "shop", Name: "p", OwnerReferences: []metav1.OwnerReference{owner.Ref(rs, sets.GroupVersionKind)},
	}})}
	keys, snap := sets.Children("pods").Keys, s.Mem().Snapshot()
	if n := testing.AllocsPerRun(10, func() { keys(e, snap) }); n > 2 {
		t.Errorf("%v allocations for a pod in a namespace without ReplicaSets", n)
	}
	put(sets.Resource, rs)
	if got := keys(e, s.Mem().Snapshot()); !slices.Equal(got, []reconcile.Key{{Namespace: "shop", Name: "web"}}) {
		t.Errorf("the pod triggers %v, want its ReplicaSet", got)
	}
}
