package backupscheduler

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// placer selects nodes for the volumes of lost nodes.
type placer struct {
	nodes []*corev1.Node
	// used has the capacity of each node's volumes, in bytes.
	used map[string]int64
	// successors maps lost nodes to the nodes that get their volumes, which pods may need together.
	successors map[string]string
}

func newPlacer(v view, nodes []*corev1.Node) *placer {
	p := &placer{nodes: nodes, used: map[string]int64{}, successors: map[string]string{}}
	for _, e := range v.Claims() {
		if e.Volume == nil {
			continue
		}
		p.used[e.Node] += e.Volume.Spec.Capacity.Storage().Value()
		if r, _ := claims.ReplicationOf(e.Volume); r.Secondary != "" {
			p.used[r.Secondary] += e.Volume.Spec.Capacity.Storage().Value()
		}
		stored, _, err := record.Read[backupcatalog.Series](v.snap, v.Key(e.Name))
		if err == nil && stored.Node != e.Node { // placed by an earlier step
			p.successors[stored.Node] = e.Node
		}
	}
	return p
}

// place assigns a volume to a node with room for it, and returns that node, or "".
func (p *placer) place(e *backupcatalog.Entry) string {
	size := e.Volume.Spec.Capacity.Storage().Value()
	node := p.best(size, p.successors[e.Node], claims.Replicated(e.Volume))
	if node == "" {
		return ""
	}
	p.used[node] += size
	if p.successors[e.Node] == "" {
		p.successors[e.Node] = node
	}
	return node
}

// best returns the preferred node if it has room for size, or else the node with the most room, or "". The node
// of a replicated volume must be able to hold it.
func (p *placer) best(size int64, preferred string, replicated bool) string {
	var best string
	var most int64
	for _, n := range p.nodes {
		room, _ := claims.LocalRoom(n, p.used[n.Name])
		lacksReplication := replicated && claims.ReplicaRefusal(n) != ""
		if room < size || n.Spec.Unschedulable || lacksReplication {
			continue
		}
		if n.Name == preferred {
			return n.Name
		}
		if room >= most {
			best = n.Name
			most = room
		}
	}
	return best
}
