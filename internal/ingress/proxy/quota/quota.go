// Package quota shares a limited resource between namespaces.
package quota

import "sync"

// Quota lets no namespace hold more than remains free. A namespace therefore gets at most half, and always leaves some to
// the others.
//
// The pool of package kubeapi has a weaker rule: it compares with what is free before the request, so a single large
// response can take all that is left. Quota compares with what is free afterwards: a refused copy fails no request, and
// a tenant must not be able to use up what the others need.
type Quota struct {
	mu   sync.Mutex
	free int
	held map[string]int
}

// New returns a Quota of size units.
func New(size int) *Quota { return &Quota{free: size, held: map[string]int{}} }

// Acquire takes n units if the namespace may have them. It never waits.
func (q *Quota) Acquire(namespace string, n int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.held[namespace]+n > q.free-n {
		return false
	}
	q.free -= n
	q.held[namespace] += n
	return true
}

// Release returns n units.
func (q *Quota) Release(namespace string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free += n
	q.held[namespace] -= n
	if q.held[namespace] == 0 {
		delete(q.held, namespace)
	}
}
