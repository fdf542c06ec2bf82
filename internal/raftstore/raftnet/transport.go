package raftnet

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Transport sends the Raft library's requests over gRPC, and passes the other members' requests to
// the library. It implements raft.Transport and raft.WithPreVote. Each peer has two connections, so
// that entries and snapshots never delay heartbeats and votes.
type Transport struct {
	cfg     Config
	replica Replica
	ctx     context.Context // parent of all requests

	consume   chan raft.RPC
	heartbeat atomic.Pointer[func(raft.RPC)]
	handling  sync.RWMutex // held for reading while heartbeat handles a request, which may write to the disk

	peers        *peerPool
	finder       *finder
	replications replicationSet
	questions    questionSet
	health       healthTracker
	acks         ackTracker
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)

	// ErrClosed means that the store has been closed.
	ErrClosed = errors.New("raft store is closed")
)

// bulkTimeout is the timeout for entries and votes, which wait for the peer's disk.
const bulkTimeout = 30 * time.Second

// New returns the transport of a replica. The end of ctx aborts all requests. (Raft's interface
// passes no contexts.)
func New(ctx context.Context, cfg Config, replica Replica) *Transport {
	t := &Transport{
		cfg:          cfg,
		replica:      replica,
		ctx:          ctx,
		consume:      make(chan raft.RPC),
		replications: replicationSet{self: cfg.ID, members: map[string]*replication{}, pipelines: map[*pipeline]bool{}},
		health:       healthTracker{members: map[string]*peerHealth{}},
		acks:         ackTracker{acked: map[string]uint64{}},
	}
	t.peers = &peerPool{cfg: cfg, ctx: ctx, replica: replica, health: &t.health, peers: map[string]*Peer{}, moves: map[string]move{}}
	t.questions = questionSet{peers: t.peers, callTimeout: cfg.CallTimeout, pending: map[string]*question{}}
	t.finder = &finder{t: t, claimed: wake.New(), claims: map[string]string{}}
	return t
}

// Close closes the connections and waits for all goroutines, and for the heartbeats that are being
// handled. The caller has canceled the contexts of New and Register. (Close has no result, or the
// library would call it too.)
func (t *Transport) Close() {
	t.peers.close()
	t.handling.Lock()   // later heartbeats find that the store is closed
	t.handling.Unlock() //nolint:staticcheck // the lock waits for the handlers
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consume }

// LocalAddr implements raft.Transport.
func (t *Transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.cfg.Address) }

// EncodePeer implements raft.Transport.
func (t *Transport) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }

// DecodePeer implements raft.Transport. It accepts plain addresses and those of candidates.
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress {
	return raft.ServerAddress(b[bytes.IndexByte(b, '@')+1:])
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats go directly to the handler, so that
// they do not wait behind entries that wait for the disk.
func (t *Transport) SetHeartbeatHandler(f func(raft.RPC)) { t.heartbeat.Store(&f) }

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(req) {
		err := t.append(id, target, (*Peer).heartbeatStream, req, resp, false)
		t.health.recordHeartbeat(string(id), err)
		return err
	}
	err := t.replications.replicate(id, target, func() error {
		if err := t.awaitBack(id, target, req.Term); err != nil {
			return err
		}
		return t.append(id, target, (*Peer).entryStream, req, resp, true)
	})
	if err == nil && resp.Success {
		t.acks.record(string(id), req)
	}
	return err
}

func (t *Transport) append(id raft.ServerID, target raft.ServerAddress, open func(*Peer) (*appendStream, error),
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, wait bool,
) error {
	p, err := t.Peer(string(id), string(target))
	if err != nil {
		return err
	}
	return p.call(func() (*appendStream, error) { return open(p) }, req, resp, wait)
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(
	id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	start := time.Now()
	err := t.sendVoteRequest(id, target, 2*req.Term+1, func(ctx context.Context, to recipient, c internalv1.RaftClient) error {
		m, err := c.Vote(ctx, &internalv1.VoteRequest{
			Header: to.headerOut(req.RPCHeader), Term: req.Term,
			LastIndex: req.LastLogIndex, LastTerm: req.LastLogTerm, LeadershipTransfer: req.LeadershipTransfer,
		})
		*resp = raft.RequestVoteResponse{RPCHeader: headerIn(m.GetHeader()), Term: m.GetTerm(), Granted: m.GetGranted()}
		return err
	})
	if err == nil {
		t.replica.VoteTook(string(id), time.Since(start))
	}
	return err
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.cfg.PreVoteDelay > 0 && !wake.Sleep(t.ctx, t.cfg.PreVoteDelay) {
		return ErrClosed
	}
	return t.sendVoteRequest(id, target, 2*req.Term, func(ctx context.Context, to recipient, c internalv1.RaftClient) error {
		m, err := c.PreVote(ctx, &internalv1.PreVoteRequest{
			Header: to.headerOut(req.RPCHeader), Term: req.Term,
			LastIndex: req.LastLogIndex, LastTerm: req.LastLogTerm,
		})
		*resp = raft.RequestPreVoteResponse{RPCHeader: headerIn(m.GetHeader()), Term: m.GetTerm(), Granted: m.GetGranted()}
		return err
	})
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(
	id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	ctx, cancel := context.WithTimeout(t.ctx, bulkTimeout)
	defer cancel()
	return t.ask(ctx, id, target, func(ctx context.Context, to recipient, c internalv1.RaftClient) error {
		m, err := c.TimeoutNow(ctx, &internalv1.TimeoutNowRequest{Header: to.headerOut(req.RPCHeader)})
		*resp = raft.TimeoutNowResponse{RPCHeader: headerIn(m.GetHeader())}
		return err
	})
}

// servers lists the members in this replica's configuration.
func (t *Transport) servers() []raft.Server {
	f := t.replica.Raft().GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}
