package disruption

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestSelectorOfOwnerIsNotParsedForEachPod(t *testing.T) {
	const expressions = 1000
	rs := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "web"},
		Spec:       appsv1.ReplicaSetSpec{Replicas: new(int32(3)), Selector: &metav1.LabelSelector{}},
	}
	for i := range expressions {
		absent := metav1.LabelSelectorRequirement{Key: fmt.Sprint("k", i), Operator: metav1.LabelSelectorOpDoesNotExist}
		rs.Spec.Selector.MatchExpressions = append(rs.Spec.Selector.MatchExpressions, absent)
	}
	k, _ := kinds.Table().Of(rs)
	r, err := k.Record(rs)
	if err != nil {
		t.Fatal(err)
	}
	st := store.NewLocal(api.NewCodec(kinds.Table(), 1<<20))
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
		t.Fatal(err)
	}
	ref := metav1.NewControllerRef(rs, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", OwnerReferences: []metav1.OwnerReference{*ref}}}
	known := scales{}
	allocations := testing.AllocsPerRun(1, func() { // does not count its first call
		if got, err := scaleOf(t.Context(), st.Mem().Snapshot(), p, known); err != nil || got.replicas != 3 {
			t.Errorf("got %v, %v; want 3 replicas", got, err)
		}
	})
	if allocations >= expressions {
		t.Errorf("%v allocations for %d expressions", allocations, expressions)
	}
}
