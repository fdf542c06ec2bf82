package setup

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
)

func TestLyingNodeCannotPoseAsThisMachine(t *testing.T) {
	box := &corev1.Node{}
	box.Status.NodeInfo.MachineID = "box-id"
	for _, lie := range lyingnode.All() {
		t.Run(lie.Name, func(t *testing.T) {
			m := newMachine(t)
			m.cluster.register("box", "other-id", corev1.ConditionUnknown, nil)
			m.cluster.register("liar", "", corev1.ConditionTrue, nil)
			m.cluster.with(func() { m.cluster.nodes["liar"] = lie.Node(m.cluster.nodes["liar"], box) })
			o := m.joinOptions()
			o.Member = true
			must(t, m.run(o))
			m.cluster.with(func() { wantEqual(t, "replaced Nodes", m.cluster.replaced, []string(nil)) })
		})
	}
}
