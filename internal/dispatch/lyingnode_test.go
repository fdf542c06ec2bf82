package dispatch_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestLiesDoNotReachOtherNodes protects the parts of noded that read the status of Nodes and pods.
func TestLiesDoNotReachOtherNodes(t *testing.T) {
	liar := &corev1.Node{}
	liar.Name = "liar"
	for _, lie := range lyingnode.All() {
		t.Run(lie.Name, func(t *testing.T) {
			m := newMember(t, n1())
			m.write(lie.Node(liar, &corev1.Node{}), lie.Pod(onNode("forged", "liar")))
			s := m.welcomed()
			delta := m.next(s).GetDelta()
			for len(delta.GetPut()) == 0 {
				delta = m.next(s).GetDelta()
			}
			if n := len(delta.GetPut()); n != 1 {
				t.Fatalf("n1 gets %d objects, want only the liar's Node", n)
			}
			got := &corev1.Node{}
			if err := api.FromAny(delta.GetPut()[0].GetObject(), got); err != nil {
				t.Fatal(err)
			}
			delete(got.Annotations, assignment.MACAddresses) // the peers' networks need these two
			delete(got.Annotations, claims.ReplicaKey)
			if diff := cmp.Diff(corev1.NodeStatus{}, got.Status); diff != "" || len(got.Annotations) > 0 {
				t.Errorf("n1 gets the annotations %v, and this status:\n%s", got.Annotations, diff)
			}
		})
	}
}
