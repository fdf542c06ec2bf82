package cluster

import (
	"context"
	"net"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/cluster/outofservice"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// LocalNode is a node on a member's machine.
type LocalNode struct {
	Name, Key string
}

// NodesBeside returns the nodes on a member's machine: they have the member's address, or its name and the label of the
// control plane. The name alone proves nothing, see [Server.LabelNode].
func NodesBeside(snap *store.Snapshot, m raftstore.Member) ([]LocalNode, error) {
	nodes, err := store.List[*corev1.Node](snap, "nodes", "")
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(m.Address) // no node has an empty address
	var out []LocalNode
	for _, n := range nodes {
		named := n.Name == MemberName(m.ID) && metav1.HasLabel(n.ObjectMeta, controlPlaneLabel)
		if !named && !slices.Contains(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: host}) {
			continue
		}
		id, revision, err := record.Read[identity](snap, identityKey(pki.Node, n.Name))
		if err != nil {
			return nil, err
		}
		if revision != 0 {
			out = append(out, LocalNode{Name: n.Name, Key: id.Key})
		}
	}
	return out, nil
}

// Revoke returns the changes that mark the keys of nodes as removed. Unlike RemoveNode, it keeps the Nodes and their
// identities, so that only a token for their names lets the machines return, with their labels and taints.
func Revoke(nodes []LocalNode) ([]store.Change, error) {
	var changes []store.Change
	seen := map[string]bool{} // nodes may share a key, and a command that has a record twice would fail
	for _, n := range nodes {
		if seen[n.Key] {
			continue
		}
		seen[n.Key] = true
		mark, err := record.Put(removedKey(n.Key), removed{pki.Node, n.Name}, store.Cond{})
		if err != nil {
			return nil, err
		}
		changes = append(changes, mark)
	}
	return changes, nil
}

// taintRevokedNodes keeps the taint out-of-service on exactly the Nodes whose keys a takeover has revoked. A person has
// vouched that their machine is off, so their pods are replaced at once, also the pods of StatefulSets.
func (m *nodeMarker) taintRevokedNodes(ctx context.Context) error {
	snap, err := m.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil || Rewound(snap) == 0 {
		return err
	}
	nodes, err := store.List[*corev1.Node](snap, "nodes", "")
	if err != nil {
		return err
	}
	for _, n := range nodes {
		id, pinned, err := record.Read[identity](snap, identityKey(pki.Node, n.Name))
		if err != nil {
			return err
		}
		_, revoked := snap.Get(removedKey(id.Key))
		taints := outofservice.Set(n.Spec.Taints, pinned != 0 && revoked)
		if len(taints) == len(n.Spec.Taints) {
			continue
		}
		n = n.DeepCopy()
		n.Spec.Taints = taints
		if err := m.updateNode(ctx, n); err != nil {
			return err
		}
	}
	return nil
}
