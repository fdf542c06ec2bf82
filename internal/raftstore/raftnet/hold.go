package raftnet

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// replication counts the library's requests that replicate the log to a member, except for requests
// on pipelines.
type replication struct {
	begun, running int
	// held is the listed address that is being replaced, see hold.
	held string
}

// Hold stops the replication to a member at its listed address until release is called.
func (t *Transport) Hold(ctx context.Context, id, listed string) (release func(), err error) {
	return t.replications.hold(ctx, id, listed)
}

// replicationSet knows the requests and pipelines with which the library replicates the log.
type replicationSet struct {
	self      string        // this member's ID
	committed atomic.Uint64 // the commit index that the pipelines announce

	mu        sync.Mutex
	members   map[string]*replication
	pipelines map[*pipeline]bool
}

// announce makes all pipelines announce a commit index.
func (s *replicationSet) announce(commit uint64) {
	s.committed.Store(commit)
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.pipelines {
		l.wake.Send()
	}
}

func (s *replicationSet) addPipeline(l *pipeline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pipelines[l] = true
}

func (s *replicationSet) removePipeline(l *pipeline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pipelines, l)
}

// forget discards the counters of the members that gone selects, unless a request or a hold still uses them.
func (s *replicationSet) forget(gone func(id string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.members, func(id string, r *replication) bool { return gone(id) && r.running == 0 && r.held == "" })
}

// hold stops the replication to a member at its listed address until release is called. While an
// address is replaced, the library reads that address without a lock after a successful append
// request and when a pipeline fails. Heartbeats continue, so the leader keeps its majority.
func (s *replicationSet) hold(ctx context.Context, id, listed string) (release func(), err error) {
	s.mu.Lock()
	r := s.countersLocked(id)
	r.held = listed
	begun := r.begun
	// Wait until the library has stopped reading the address. A running request will fail, and a
	// pipeline is closed after the last read. Without either, the library may read the address
	// until it begins its next request. The library never replicates to this member itself.
	quiet := id == s.self || r.running > 0 || s.hasPipelineLocked(id)
	s.mu.Unlock()
	release = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.held = ""
	}
	look := time.NewTicker(5 * time.Millisecond)
	defer look.Stop()
	for {
		s.mu.Lock()
		quiet = quiet || r.begun > begun
		done := quiet && !s.hasPipelineLocked(id)
		s.endPipelinesLocked(id)
		s.mu.Unlock()
		if done {
			return release, nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			release()
			return nil, ctx.Err()
		}
	}
}

// countersLocked returns the counters for a member.
func (s *replicationSet) countersLocked(id string) *replication {
	r := s.members[id]
	if r == nil {
		r = &replication{}
		s.members[id] = r
	}
	return r
}

// hasPipelineLocked reports whether the library has yet to close a pipeline to a member.
func (s *replicationSet) hasPipelineLocked(id string) bool {
	for l := range s.pipelines {
		if string(l.id) == id {
			return true
		}
	}
	return false
}

// endPipelinesLocked ends the streams of a member's pipelines.
func (s *replicationSet) endPipelinesLocked(id string) {
	for l := range s.pipelines {
		if string(l.id) == id {
			l.stream.close()
		}
	}
}

// replicate makes a request that replicates to a member. It fails while hold stops the replication.
func (s *replicationSet) replicate(id raft.ServerID, target raft.ServerAddress, request func() error) error {
	s.mu.Lock()
	r := s.countersLocked(string(id))
	r.begun++
	r.running++
	s.mu.Unlock()
	err := request()
	s.mu.Lock()
	defer s.mu.Unlock()
	r.running--
	if err == nil && r.held == string(target) {
		return fmt.Errorf("the address of member %s, %s, is being replaced", id, target)
	}
	return err
}
