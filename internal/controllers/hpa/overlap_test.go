package hpa

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestAutoscalersDoNotMultiplyTheirTargetsSelector(t *testing.T) {
	const autoscalers, expressions = 100, 200
	st := store.NewLocal(api.NewCodec(kinds.Table(), 16<<20))
	put := func(name string, obj api.Object) {
		obj.SetNamespace("default")
		obj.SetName(name)
		obj.SetUID(types.UID(name))
		k, _ := kinds.Table().Of(obj)
		r, err := k.Record(obj)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
			t.Fatal(err)
		}
	}
	selector := &metav1.LabelSelector{}
	for i := range expressions {
		absent := metav1.LabelSelectorRequirement{Key: fmt.Sprint("k", i), Operator: metav1.LabelSelectorOpDoesNotExist}
		selector.MatchExpressions = append(selector.MatchExpressions, absent)
	}
	put("web", &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Selector: selector}})
	put("pod", &corev1.Pod{})
	h := &autoscalingv2.HorizontalPodAutoscaler{}
	for i := range autoscalers {
		version := fmt.Sprint("apps/v", i)
		h.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{APIVersion: version, Kind: "Deployment", Name: "web"}
		put(fmt.Sprint("h", i), h)
	}
	allocations := testing.AllocsPerRun(1, func() {
		_, others, err := podsOf(t.Context(), st.Mem().Snapshot(), h, &target{selector: labels.Everything()})
		if err != nil || len(others) != autoscalers-1 {
			t.Errorf("got %d other autoscalers and %v, want %d", len(others), err, autoscalers-1)
		}
	})
	if allocations >= autoscalers*expressions {
		t.Errorf("%v allocations for %d autoscalers and %d expressions", allocations, autoscalers, expressions)
	}
}
