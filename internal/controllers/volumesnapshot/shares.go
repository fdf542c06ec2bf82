package volumesnapshot

import "sync"

// A call to a node occupies one of the contentWorkers, for as long as a copy takes or the node likes. These limits leave
// workers for the other namespaces and nodes.
const (
	maxPerNamespace = contentWorkers / 4
	maxPerNode      = contentWorkers / 2
	// maxPerPlace is for a namespace on one node, so that a node that does not answer leaves the namespace a call for other nodes.
	maxPerPlace = maxPerNamespace - 1
)

// shares counts the running calls of each namespace, each node, and each pair of both. The zero value is ready for use.
type shares struct {
	mu      sync.Mutex
	running map[string]int
}

// acquire counts a call to a node for a namespace until release is called. It returns errWaiting if a limit is reached.
func (s *shares) acquire(namespace, node string) (release func(), err error) {
	limits := map[string]int{namespace + "/": maxPerNamespace, "/" + node: maxPerNode, namespace + "/" + node: maxPerPlace}
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, limit := range limits {
		if s.running[name] >= limit {
			return nil, errWaiting
		}
	}
	if s.running == nil {
		s.running = map[string]int{}
	}
	for name := range limits {
		s.running[name]++
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for name := range limits {
			s.running[name]--
			if s.running[name] == 0 {
				delete(s.running, name)
			}
		}
	}, nil
}
