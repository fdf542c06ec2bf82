package raftnet

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// replication counts the library's requests that replicate the log to a member, except for requests
// on pipelines.
type replication struct {
	begun, running int
	// held is the listed address that is being replaced, see Hold.
	held string
}

// Hold stops the replication to a member at its listed address until release is called. While an
// address is replaced, the library reads that address without a lock after a successful append
// request and when a pipeline fails. Heartbeats continue, so the leader keeps its majority.
func (t *Transport) Hold(ctx context.Context, id, listed string) (release func(), err error) {
	t.mu.Lock()
	r := t.replicationTo(id)
	r.held = listed
	begun := r.begun
	// Wait until the library has stopped reading the address. A running request will fail, and a
	// pipeline is closed after the last read. Without either, the library may read the address
	// until it begins its next request. The library never replicates to this member itself.
	quiet := id == t.cfg.ID || r.running > 0 || t.hasPipeline(id)
	t.mu.Unlock()
	release = func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		r.held = ""
	}
	look := time.NewTicker(5 * time.Millisecond)
	defer look.Stop()
	for {
		t.mu.Lock()
		quiet = quiet || r.begun > begun
		done := quiet && !t.hasPipeline(id)
		t.endPipelines(id)
		t.mu.Unlock()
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

// replicationTo returns the counters for a member. The caller holds t.mu.
func (t *Transport) replicationTo(id string) *replication {
	r := t.replications[id]
	if r == nil {
		r = &replication{}
		t.replications[id] = r
	}
	return r
}

// hasPipeline reports whether the library has yet to close a pipeline to a member. The caller holds
// t.mu.
func (t *Transport) hasPipeline(id string) bool {
	for l := range t.pipelines {
		if string(l.id) == id {
			return true
		}
	}
	return false
}

// endPipelines ends the streams of a member's pipelines. The caller holds t.mu.
func (t *Transport) endPipelines(id string) {
	for l := range t.pipelines {
		if string(l.id) == id {
			l.stream.close()
		}
	}
}

// replicate makes a request that replicates to a member. It fails while hold stops the replication.
func (t *Transport) replicate(id raft.ServerID, target raft.ServerAddress, request func() error) error {
	t.mu.Lock()
	r := t.replicationTo(string(id))
	r.begun++
	r.running++
	t.mu.Unlock()
	err := request()
	t.mu.Lock()
	defer t.mu.Unlock()
	r.running--
	if err == nil && r.held == string(target) {
		return fmt.Errorf("the address of member %s, %s, is being replaced", id, target)
	}
	return err
}
