package volumetransfer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
)

func TestLyingNodeDecidesNoTransferOfOthers(t *testing.T) {
	running := newPod("honest", "n1", "data")
	running.Status.Phase = corev1.PodRunning
	for _, lie := range lyingnode.All() {
		o := observation{pods: []*corev1.Pod{lie.Pod(newPod("forged", "liar", "data"))}}
		o.transfer.From = "n1"
		if got := stepMoving(o).action; got != move {
			t.Errorf("%s: the action for a move from n1 is %q, want %q", lie.Name, got, move)
		}
		o.replication.Primary = "n1"
		if got := stepReverting(o).action; got != revert {
			t.Errorf("%s: the action for a revert on n1 is %q, want %q", lie.Name, got, revert)
		}
		o.pods = append(o.pods, running)
		if got := stepReverting(o).action; got != giveUp {
			t.Errorf("%s: the action for a revert below a running pod is %q, want %q", lie.Name, got, giveUp)
		}
	}
}
