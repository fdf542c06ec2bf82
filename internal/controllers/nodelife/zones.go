package nodelife

import (
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/store"
)

const (
	// evictEvery is the minimum time between the evictions of two nodes of a zone.
	evictEvery = 10 * time.Second
	// evictSlowly applies instead while most nodes of a large zone are not ready. In
	// small zones, evictions then stop.
	evictSlowly = 100 * time.Second
	largeZone   = 50
)

// zones limits evictions if many nodes are not ready, because the network is then a
// likelier cause than the nodes. The limits are those of Kubernetes.
type zones struct {
	seen func(node string) time.Time

	mu    sync.Mutex
	nodes map[string]health // nil until the first update
	// outage is the last time at which no node was up.
	outage time.Time
	turns  map[string]turn // by zone
	// waiting holds, by name, since when a node has waited for its turn.
	waiting map[string]time.Time
}

type health struct {
	zone  string
	ready bool
}

// turn records the node of a zone whose eviction started last, and the earliest start
// for the next node.
type turn struct {
	node string
	next time.Time
}

func healthOf(n *corev1.Node) health {
	r := condition(n, corev1.NodeReady)
	return health{n.Labels[corev1.LabelTopologyRegion] + "/" + n.Labels[corev1.LabelTopologyZone], r != nil &&
		r.Status == corev1.ConditionTrue}
}

// update records the state of a node, or that it was removed if n is nil. The first
// call records all nodes of the snapshot.
func (z *zones) update(s *store.Snapshot, name string, n *corev1.Node, now time.Time, grace time.Duration) error {
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.nodes == nil {
		all, err := store.List[*corev1.Node](s, "nodes", "")
		if err != nil {
			return err
		}
		z.nodes = map[string]health{}
		z.waiting = map[string]time.Time{}
		z.turns = map[string]turn{}
		for _, n := range all {
			z.nodes[n.Name] = healthOf(n)
		}
	}
	if !z.anyUpLocked(now, grace) {
		z.outage = now
	}
	if n == nil || healthOf(n).ready || evicting(n) {
		delete(z.waiting, name)
	}
	delete(z.nodes, name)
	if n != nil {
		z.nodes[name] = healthOf(n)
	}
	return nil
}

// upLocked reports whether a node is ready and sends heartbeats. Nodes that fail together
// are noticed one after the other, so a node counts as down after half of its grace period.
func (z *zones) upLocked(name string, now time.Time, grace time.Duration) bool {
	return z.nodes[name].ready && now.Sub(z.seen(name)) < grace/2
}

func (z *zones) anyUpLocked(now time.Time, grace time.Duration) bool {
	for name := range z.nodes {
		if z.upLocked(name, now, grace) {
			return true
		}
	}
	return false
}

// mayEvict reports whether the pods of a node that is not ready may be evicted. While
// no node is up, even running evictions stop. After such an outage, evictions stay off
// for one grace period, so that all nodes can return.
func (z *zones) mayEvict(n *corev1.Node, now time.Time, grace time.Duration) bool {
	z.mu.Lock()
	defer z.mu.Unlock()
	zone := healthOf(n).zone
	last := z.turns[zone]
	switch {
	case !z.anyUpLocked(now, grace):
		return false
	case evicting(n):
		return true
	case now.Sub(z.outage) < grace:
		return false
	case now.Before(last.next) && last.node == n.Name:
		return true // its taint is not stored yet
	}
	if z.waiting[n.Name].IsZero() {
		z.waiting[n.Name] = now
	}
	if now.Before(last.next) {
		return false
	}
	total := 0
	down := 0
	for name, h := range z.nodes {
		if h.zone == zone {
			total++
			if !z.upLocked(name, now, grace) {
				down++
			}
		}
	}
	every := pause(total, down)
	if every == 0 {
		return false
	}
	// The node that has waited longest gets the turn, and loses its place even if it does not use the turn. So no node starves another.
	first := n.Name
	for name, since := range z.waiting {
		if z.nodes[name].zone == zone && since.Before(z.waiting[first]) {
			first = name
		}
	}
	delete(z.waiting, first)
	z.turns[zone] = turn{first, now.Add(every)}
	return first == n.Name
}

// pause returns the time between the evictions of two nodes of a zone, or 0 if evictions
// are stopped.
func pause(total, down int) time.Duration {
	switch {
	case down == total || down < 3 || down*100 < total*55:
		return evictEvery
	case total > largeZone:
		return evictSlowly
	}
	return 0
}
