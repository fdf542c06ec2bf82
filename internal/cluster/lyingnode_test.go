package cluster_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
)

func TestLyingNode(t *testing.T) {
	testkit.AddLevel(t)
	b := newBed(t)
	b.addNode("beside", "192.0.2.1", nil)
	b.addNode("far", "192.0.2.2", nil)
	b.addNode("a-liar", "192.0.2.3", nil)
	node := func(name string) *corev1.Node {
		return b.snapshot().Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	}
	root := b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}})
	for _, lie := range lyingnode.All() {
		forged := lie.Node(node("a-liar"), node("beside"))
		forged.Annotations[level.Annotation] = "99999"
		forged.ResourceVersion = must(root.UpdateStatus(t.Context(), forged.DeepCopy())).GetResourceVersion()
		must(root.Update(t.Context(), forged)) // UpdateStatus ignores annotations
		revoked := must(cluster.NodesBeside(b.snapshot(), raftstore.Member{ID: "c1-0", Address: "192.0.2.1:7443"}))
		revoked = slices.DeleteFunc(revoked, func(n cluster.LocalNode) bool { return n.Name == "a-liar" })
		if len(revoked) != 1 || revoked[0].Name != "beside" {
			t.Errorf("%s: a takeover revokes %v, want beside", lie.Name, revoked)
		}
		if got := must(b.admin().GetVersions(t.Context(), &wherryv1.GetVersionsRequest{})).GetPossibleLevel(); got != int32(level.Base) {
			t.Errorf("%s: level %d is possible, although other nodes have %d", lie.Name, got, level.Base)
		}
	}
}
