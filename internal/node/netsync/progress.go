package netsync

import (
	"cmp"
	"sync"

	"github.com/wherry-project/wherry/internal/node/netview"
)

// progress records which revision of the assignment is in the kernel. It has its own lock, because heartbeats read it and
// must not wait for a slow update.
type progress struct {
	mu                       sync.Mutex
	revision                 uint64
	network, proxy, policies loop
}

// loop is the state of a loop that applies one part of the view.
type loop struct {
	wanted  uint64 // the revision of the last update that concerns the loop
	applied uint64
	problem string // why the last try failed
}

// update records an update of the view.
func (p *progress) update(revision uint64, c netview.Change) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revision = revision
	for l, concerned := range map[*loop]bool{&p.network: c.Network, &p.proxy: c.Proxy, &p.policies: c.Policies} {
		if concerned {
			l.wanted = revision
		}
	}
}

// tried records the result of applying a revision.
func (p *progress) tried(l *loop, revision uint64, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		l.problem = err.Error()
	} else {
		l.applied = revision
		l.problem = ""
	}
}

// Applied returns the revision up to which the pod network, service rules and network policies are in force. While
// applying any of them fails, it returns 0 and the error's text.
func (s *Syncer) Applied() (revision uint64, problem string) {
	p := &s.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	problem = cmp.Or(p.network.problem, p.proxy.problem, p.policies.problem)
	if problem != "" {
		return 0, problem
	}
	revision = p.revision
	for _, l := range []loop{p.network, p.proxy, p.policies} {
		if l.applied < l.wanted {
			revision = min(revision, l.applied)
		}
	}
	return revision, ""
}
