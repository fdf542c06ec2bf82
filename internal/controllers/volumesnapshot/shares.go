package volumesnapshot

import "sync"

// A call to a node occupies one of the contentWorkers, for as long as a copy takes or the node likes. These limits leave
// workers for the other namespaces and nodes.
const (
	maxPerNamespace = contentWorkers / 4
	maxPerNode      = contentWorkers / 2
)

// shares counts the running calls of each namespace, or of each node. The zero value is ready for use.
type shares struct {
	mu      sync.Mutex
	running map[string]int
}

// acquire counts a call until release is called. It returns errWaiting if name has limit calls already.
func (s *shares) acquire(name string, limit int) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running[name] >= limit {
		return nil, errWaiting
	}
	if s.running == nil {
		s.running = map[string]int{}
	}
	s.running[name]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running[name]--
		if s.running[name] == 0 {
			delete(s.running, name)
		}
	}, nil
}
