package raftnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Peer holds the connections to another member.
type Peer struct {
	ID, Address string

	pool          *peerPool
	control, bulk grpc.ClientConnInterface
	confirming    atomic.Int32

	mu         sync.Mutex // held while a stream is opened
	heartbeats *appendStream
	entries    *appendStream

	forwardMu sync.Mutex // held while forwards is opened
	forwards  *forwardStream
}

// recipient returns the recipient for the headers of requests to this peer.
func (p *Peer) recipient() recipient { return recipient{p.ID, p.pool.cfg.Cluster} }

func (p *Peer) close() {
	closeConn(p.control)
	closeConn(p.bulk)
}

func closeConn(conn grpc.ClientConnInterface) {
	if c, ok := conn.(io.Closer); ok {
		_ = c.Close() // requests on the connection fail and report the error
	}
}

// failed wraps an error. It also discards connections that went silent or that are in gRPC's
// exponential back-off, so that a returning member is reached immediately. Raft limits the rate of
// retries.
func (p *Peer) failed(err error) error {
	if errors.Is(err, errSilent) || waits(p.control) || waits(p.bulk) {
		p.pool.drop(p)
	}
	return fmt.Errorf("member %s at %s: %w", p.ID, p.Address, err)
}

// waits reports whether a connection failed and is in back-off.
func waits(conn grpc.ClientConnInterface) bool {
	c, ok := conn.(interface{ GetState() connectivity.State })
	return ok && c.GetState() == connectivity.TransientFailure
}

// heartbeatStream returns the stream for heartbeats; entryStream returns the stream for entries
// outside a pipeline.
func (p *Peer) heartbeatStream() (*appendStream, error) {
	return p.streamOn(&p.heartbeats, p.control, p.pool.cfg.CallTimeout, 16)
}

func (p *Peer) entryStream() (*appendStream, error) {
	return p.streamOn(&p.entries, p.bulk, bulkTimeout, 4)
}

func (p *Peer) streamOn(at **appendStream, conn grpc.ClientConnInterface, answer time.Duration, room int) (*appendStream, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if *at == nil || !(*at).alive() {
		s, err := p.pool.openAppend(p.recipient(), conn, p.pool.cfg.CallTimeout, answer, room)
		if err != nil {
			return nil, err
		}
		*at = s
	}
	return *at, nil
}

func (p *Peer) call(open func() (*appendStream, error), req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, wait bool) error {
	s, err := open()
	if err != nil {
		return p.failed(err)
	}
	c := &appendCall{req: req, resp: &raft.AppendEntriesResponse{}, start: time.Now(), done: make(chan struct{})}
	if err := s.send(c, wait); err != nil {
		return p.failed(err)
	}
	<-c.done // an answer, or the stream's timeout
	if c.err != nil {
		if time.Since(c.start) >= s.timeout {
			return p.failed(fmt.Errorf("append: %w", errSilent))
		}
		return p.failed(c.err)
	}
	*resp = *c.resp
	return nil
}

// call sends one request to a member.
type call func(context.Context, recipient, internalv1.RaftClient) error

func (t *Transport) ask(ctx context.Context, id raft.ServerID, target raft.ServerAddress, f call) error {
	if err := t.replica.Err(); err != nil {
		return err
	}
	p, err := t.Peer(string(id), string(target))
	if err != nil {
		return err
	}
	if err := f(ctx, p.recipient(), internalv1.NewRaftClient(p.control)); err != nil {
		return p.failed(silent(ctx, err))
	}
	return nil
}

// silent returns errSilent if the request's deadline has passed, otherwise err.
func silent(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return errSilent
	}
	return err
}

// ReadIndex asks the leader for a revision that includes every write acknowledged before the call.
func (p *Peer) ReadIndex(ctx context.Context) (uint64, error) {
	m, err := internalv1.NewRaftClient(p.control).ReadIndex(ctx, &internalv1.ReadIndexRequest{})
	if err != nil {
		_ = p.failed(silent(ctx, err)) // called only to make the next request reconnect soon
		return 0, fmt.Errorf("ask the leader %s: %w", p.ID, apierr.FromGRPC(err))
	}
	return m.GetRevision(), nil
}

// Change requests a change to the members.
func (p *Peer) Change(ctx context.Context, m *internalv1.ChangeRequest) error {
	_, err := internalv1.NewRaftClient(p.control).Change(ctx, m)
	return apierr.FromGRPC(err)
}
