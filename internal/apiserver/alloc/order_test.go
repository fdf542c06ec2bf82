package alloc

import (
	"fmt"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// TestNodesThatJoinTogether checks that nodes that see the same state of a larger cluster rarely select the
// same range.
func TestNodesThatJoinTogether(t *testing.T) {
	b, cfg := newBed(t), config()
	cfg.Pods = Ranges{netip.MustParsePrefix("10.244.0.0/16")}
	for i := range inOrder {
		n := &corev1.Node{}
		n.Name = fmt.Sprint("n", i)
		b.put(n)
	}
	selected := map[string]bool{}
	for range 100 {
		n := &corev1.Node{}
		if _, errs := New(cfg).Node(b.snapshot(), n); len(errs) > 0 {
			t.Fatal(errs)
		}
		selected[n.Spec.PodCIDR] = true
	}
	if len(selected) < 30 {
		t.Errorf("100 nodes have selected %d ranges", len(selected))
	}
}
