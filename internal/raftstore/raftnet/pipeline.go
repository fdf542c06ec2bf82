package raftnet

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// pipelineRoom is the maximum number of append requests in flight to one follower.
const pipelineRoom = 32

// pipeline implements raft.AppendPipeline on its own stream. It also announces new commits to the
// follower immediately, in append requests without entries. The library would announce them only
// with the next entries or after the commit timeout.
type pipeline struct {
	set    *replicationSet
	acks   *ackTracker
	log    Log
	id     raft.ServerID
	stream *appendStream
	ready  chan raft.AppendFuture
	wake   wake.Signal // signals that the commit index may have advanced
	closed chan struct{}
	once   sync.Once

	mu        sync.Mutex
	last      *raft.AppendEntriesRequest // the last request sent, without its entries
	announced uint64                     // the highest commit index announced to the follower
}

var _ raft.AppendPipeline = (*pipeline)(nil)

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.Peer(string(id), string(target))
	if err != nil {
		return nil, err
	}
	s, err := t.peers.openAppend(p.recipient(), p.bulk, t.cfg.CallTimeout, bulkTimeout, pipelineRoom)
	if err != nil {
		return nil, p.failed(err)
	}
	l := &pipeline{
		set: &t.replications, acks: &t.acks, log: t.cfg.Log, id: id, stream: s, wake: wake.New(), closed: make(chan struct{}),
		ready: make(chan raft.AppendFuture, pipelineRoom),
	}
	// Register the pipeline within the request, so that Hold always sees the request or the
	// pipeline.
	if err := t.replications.replicate(id, target, func() error {
		t.replications.addPipeline(l)
		return nil
	}); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	t.peers.wg.Go(l.announceCommits)
	return l, nil
}

// AppendEntries implements raft.AppendPipeline. It blocks while too many requests are in flight.
func (l *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	c := &appendCall{req: req, resp: resp, start: time.Now(), done: make(chan struct{}), answered: l.answered}
	l.mu.Lock()
	defer l.mu.Unlock()
	durable := l.log.Durable()
	if err := l.stream.send(c, true); err != nil {
		return nil, err
	}
	last := *req
	if n := len(req.Entries); n > 0 {
		last.PrevLogEntry = req.Entries[n-1].Index
		last.PrevLogTerm = req.Entries[n-1].Term
		last.Entries = nil
	}
	l.last = &last
	l.announced = max(l.announced, min(req.LeaderCommitIndex, last.PrevLogEntry, durable))
	if l.set.committed.Load() > l.announced { // other followers have committed these entries before they were sent here
		l.wake.Send()
	}
	return future{c}, nil
}

// answered passes an answer to the library, unless the library has closed the pipeline.
func (l *pipeline) answered(c *appendCall) {
	if c.err == nil && c.resp.Success {
		l.acks.record(string(l.id), c.req)
	}
	select {
	case l.ready <- future{c}:
	case <-l.closed:
	}
}

// announceCommits announces new commit indexes until the pipeline ends.
func (l *pipeline) announceCommits() {
	for {
		select {
		case <-l.wake:
			l.announceCommit(l.set.committed.Load())
		case <-l.closed:
			return
		case <-l.stream.dead:
			return
		}
	}
}

// announceCommit announces a commit index, capped at the last entry sent on this pipeline. A
// follower that rejected the entries rejects this request too; the library learns of that from its
// own requests.
func (l *pipeline) announceCommit(commit uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last == nil || min(commit, l.last.PrevLogEntry) <= l.announced {
		return
	}
	req := *l.last
	req.LeaderCommitIndex = min(commit, req.PrevLogEntry)
	c := &appendCall{req: &req, resp: &raft.AppendEntriesResponse{}, done: make(chan struct{})}
	if l.stream.send(c, false) == nil { // if the stream is full, the next request carries the index
		l.announced = req.LeaderCommitIndex
	}
}

// Consumer implements raft.AppendPipeline.
func (l *pipeline) Consumer() <-chan raft.AppendFuture { return l.ready }

// Close implements raft.AppendPipeline.
func (l *pipeline) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.stream.close()
		l.set.removePipeline(l)
	})
	return nil
}

// future implements raft.AppendFuture.
type future struct{ call *appendCall }

// Error implements raft.Future.
func (f future) Error() error {
	<-f.call.done
	return f.call.err
}

// Start implements raft.AppendFuture.
func (f future) Start() time.Time { return f.call.start }

// Request implements raft.AppendFuture.
func (f future) Request() *raft.AppendEntriesRequest { return f.call.req }

// Response implements raft.AppendFuture.
func (f future) Response() *raft.AppendEntriesResponse { return f.call.resp }
