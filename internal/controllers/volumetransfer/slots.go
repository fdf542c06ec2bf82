package volumetransfer

import (
	"slices"
	"sync"
)

// nodePair has the nodes of a copy, which may be the same. A revert has its node as both.
type nodePair struct{ from, to string }

// slots limits the running copies, reverts or other calls, in the cluster and for each node. Two nodes run one copy between them.
type slots struct {
	limit, nodeLimit int

	mu      sync.Mutex
	running []nodePair
}

// acquire takes a slot if the limits allow it, and reports whether it did.
func (s *slots) acquire(p nodePair) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.running) >= s.limit || s.countLocked(p.from) >= s.nodeLimit || s.countLocked(p.to) >= s.nodeLimit {
		return false
	}
	// Otherwise a node that does not answer could take all slots of its partner.
	isLinkTaken := p.from != p.to && (slices.Contains(s.running, p) || slices.Contains(s.running, nodePair{p.to, p.from}))
	if isLinkTaken {
		return false
	}
	s.running = append(s.running, p)
	return true
}

// release frees a slot that acquire has taken.
func (s *slots) release(p nodePair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.running, p)
	s.running = slices.Delete(s.running, i, i+1)
}

func (s *slots) countLocked(node string) int {
	n := 0
	for _, p := range s.running {
		if p.from == node || p.to == node {
			n++
		}
	}
	return n
}
