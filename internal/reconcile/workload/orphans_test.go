package workload

import (
	"fmt"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// One goroutine compares each pod without a controller with all selectors of its namespace, for all namespaces.
func TestSelectorsAreNotParsedForEachOrphan(t *testing.T) {
	const expressions = 1000
	rs := set(1, 0)
	for i := range expressions {
		absent := metav1.LabelSelectorRequirement{Key: fmt.Sprint("k", i), Operator: metav1.LabelSelectorOpDoesNotExist}
		rs.Spec.Selector.MatchExpressions = append(rs.Spec.Selector.MatchExpressions, absent)
	}
	a := newArchive(t)
	a.put(rs)
	snap := a.st.Mem().Snapshot()
	orphan := pod("orphan")
	orphan.Namespace = rs.Namespace
	allocations := testing.AllocsPerRun(1, func() {
		if keys := sets.selecting(snap, orphan); len(keys) != 1 {
			t.Errorf("the orphan is selected by %v, want web", keys)
		}
	})
	if allocations >= expressions {
		t.Errorf("%v allocations for %d expressions", allocations, expressions)
	}
}
