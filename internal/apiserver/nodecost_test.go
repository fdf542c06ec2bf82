package apiserver_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/store"
)

// TestNewAddressDecodesNoOtherNode guards the start of a large cluster, in which every node reports a new address.
func TestNewAddressDecodesNoOtherNode(t *testing.T) {
	const nodes = 200
	codec := api.NewCodec(kinds.Table(), 0)
	c := open(t, codec, store.NewLocal(codec), apiserver.Config{})
	k, _ := codec.Kinds().ByKey("nodes")
	old := c.must(c.create("nodes", "", `{metadata: {name: self}}`)).(*corev1.Node)
	report := old.DeepCopy()
	report.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	allocations := func() float64 {
		r := &admission.Request{
			Node: "self", Kind: k, Subresource: "status", Operation: admission.Update, Object: report, Old: old, Snapshot: c.snapshot(),
		}
		return testing.AllocsPerRun(10, func() { wants(t, admission.RestrictNode(r), nil, "") })
	}
	alone := allocations()
	for i := range nodes {
		c.must(c.create("nodes", "", fmt.Sprintf(`{metadata: {name: n%d}}`, i)))
	}
	if got := allocations(); got >= alone+nodes {
		t.Errorf("the check allocates %v times beside %d nodes, and %v times alone", got, nodes, alone)
	}
}
