package raftnet

import (
	"context"
	"errors"
	"io"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// service implements the gRPC service for the other members.
type service struct {
	internalv1.UnimplementedRaftServer
	t   *Transport
	ctx context.Context // ends when the store closes
}

// Register registers the gRPC service with a server. The service answers requests until ctx ends.
func (t *Transport) Register(ctx context.Context, server grpc.ServiceRegistrar) {
	internalv1.RegisterRaftServer(server, &service{t: t, ctx: ctx})
}

// authorize rejects callers that are not members.
func (v *service) authorize(ctx context.Context) error {
	if v.t.cfg.Authorize != nil {
		if err := v.t.cfg.Authorize(ctx); err != nil {
			return apierr.ToGRPC(err)
		}
	}
	if v.ctx.Err() != nil {
		return apierr.ToGRPC(apierr.Unavailable("%w", ErrClosed))
	}
	return nil
}

// addressed rejects requests meant for another member or sent from another cluster: an address may
// since belong to a different member, and two copies of one data directory may be running.
func (v *service) addressed(h *internalv1.RaftHeader) error {
	own := v.t.cfg
	switch {
	case h.GetCluster() != "" && own.Cluster != "" && h.GetCluster() != own.Cluster:
		return apierr.New(apierr.ErrConflict,
			"member %s belongs to cluster %s, but this is member %s of cluster %s: correct the address under which it is listed",
			h.GetId(), h.GetCluster(), own.ID, own.Cluster)
	case h.GetTo() != "" && h.GetTo() != own.ID:
		return apierr.New(apierr.ErrConflict, "this is member %s, not %s", own.ID, h.GetTo())
	case h.GetId() == own.ID:
		return apierr.New(apierr.ErrConflict, "%s: %s at %s is another process with this member's identity", twice, own.ID, h.GetAddress())
	}
	return nil
}

// twice is the advice for the user if two members have the same identity.
const twice = "two members have one identity: stop the one whose data directory was copied, run `controld leave` there and join again"

// submit passes a request to Raft and waits for the answer.
func (v *service) submit(ctx context.Context, command any, data io.Reader) (any, error) {
	answer := make(chan raft.RPCResponse, 1)
	select {
	case v.t.consume <- raft.RPC{Command: command, Reader: data, RespChan: answer}:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-v.ctx.Done():
		return nil, ErrClosed
	}
	select {
	case a := <-answer:
		if err := v.t.replica.Err(); err != nil {
			return nil, err // Raft's answer may depend on data that was not stored
		}
		return a.Response, a.Error
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-v.ctx.Done():
		return nil, ErrClosed
	}
}

func submitAs[T any](ctx context.Context, v *service, h *internalv1.RaftHeader, command any, data io.Reader) (T, error) {
	var none T
	if err := v.authorize(ctx); err != nil {
		return none, err
	}
	if err := v.addressed(h); err != nil {
		return none, apierr.ToGRPC(err)
	}
	resp, err := v.submit(ctx, command, data)
	if err != nil {
		return none, apierr.ToGRPC(apierr.Unavailable("raft: %w", err))
	}
	t, ok := resp.(T)
	if !ok {
		return none, apierr.ToGRPC(apierr.Internal(errors.New("unexpected type of response from raft")))
	}
	return t, nil
}

// maxAnswers limits the answers of a stream that wait for the disk.
const maxAnswers = 64

// Append implements internalv1.RaftServer. Raft processes the next request while the disk still syncs
// the previous request: each answer waits, in order, until the entries that it confirms are
// durable.
func (v *service) Append(stream grpc.BidiStreamingServer[internalv1.AppendRequest, internalv1.AppendResponse]) error {
	if err := v.authorize(stream.Context()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	answers := make(chan appended, maxAnswers)
	sent := make(chan error, 1)
	go func() {
		err := v.answer(ctx, stream, answers)
		cancel()
		sent <- err
	}()
	err := v.receive(ctx, stream, answers)
	close(answers)
	return errors.Join(err, <-sent)
}

// appended is an answer and the index of the last entry that it confirms as stored.
type appended struct {
	answer *internalv1.AppendResponse
	last   uint64
}

func (v *service) receive(
	ctx context.Context, stream grpc.BidiStreamingServer[internalv1.AppendRequest, internalv1.AppendResponse], answers chan<- appended,
) error {
	var from func()
	defer func() {
		if from != nil {
			from()
		}
	}()
	for {
		m, err := stream.Recv()
		if err != nil {
			return ended(err)
		}
		if err := v.addressed(m.GetHeader()); err != nil {
			return apierr.ToGRPC(err)
		}
		if from == nil {
			from = v.t.replica.Connected(m.GetHeader().GetId())
		}
		req := appendIn(m)
		for m.GetMore() {
			if m, err = stream.Recv(); err != nil {
				return ended(err)
			}
			req.Entries = entriesIn(req.Entries, m)
		}
		a := appended{answer: v.append(ctx, req)}
		if a.answer.GetSuccess() && !isHeartbeat(req) {
			a.last = req.PrevLogEntry + uint64(len(req.Entries))
		}
		select {
		case answers <- a:
		case <-ctx.Done():
			return nil
		}
		if v.ctx.Err() != nil {
			return apierr.ToGRPC(apierr.Unavailable("%w", ErrClosed))
		}
	}
}

func (v *service) answer(
	ctx context.Context, stream grpc.BidiStreamingServer[internalv1.AppendRequest, internalv1.AppendResponse], answers <-chan appended,
) error {
	for a := range answers {
		if err := v.t.cfg.Log.Wait(ctx.Done(), a.last); err != nil {
			a.answer.Error = err.Error()
			a.answer.Success = false
		}
		own := v.t.replica.Fitness()
		a.answer.LeadsLast = own.LeadsLast
		a.answer.DiskFull = own.DiskFull
		if err := stream.Send(a.answer); err != nil {
			return err
		}
	}
	return nil
}

func ended(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (v *service) append(ctx context.Context, req *raft.AppendEntriesRequest) *internalv1.AppendResponse {
	if recordHeartbeat := v.t.heartbeat.Load(); recordHeartbeat != nil && isHeartbeat(req) {
		v.t.handling.RLock()
		defer v.t.handling.RUnlock()
		if v.ctx.Err() != nil {
			return appendAnswer(nil, ErrClosed)
		}
		answer := make(chan raft.RPCResponse, 1)
		(*recordHeartbeat)(raft.RPC{Command: req, RespChan: answer})
		select {
		case a := <-answer:
			return appendAnswer(a.Response, a.Error)
		default: // Raft has shut down and does not answer
			return appendAnswer(nil, ErrClosed)
		}
	}
	return appendAnswer(v.submit(ctx, req, nil))
}

func appendAnswer(resp any, err error) *internalv1.AppendResponse {
	r, ok := resp.(*raft.AppendEntriesResponse)
	if !ok || r == nil {
		r = &raft.AppendEntriesResponse{}
	}
	m := appendResponseOut(r)
	if err != nil {
		m.Error = err.Error()
		m.Success = false
	}
	return m
}

// Vote implements internalv1.RaftServer.
func (v *service) Vote(ctx context.Context, m *internalv1.VoteRequest) (*internalv1.VoteResponse, error) {
	h := headerIn(m.GetHeader())
	h.Addr = candidate(m.GetHeader())
	r, err := submitAs[*raft.RequestVoteResponse](ctx, v, m.GetHeader(), &raft.RequestVoteRequest{
		RPCHeader: h, Term: m.GetTerm(), Candidate: h.Addr, //nolint:staticcheck // Raft still reads it
		LastLogIndex: m.GetLastIndex(), LastLogTerm: m.GetLastTerm(), LeadershipTransfer: m.GetLeadershipTransfer(),
	}, nil)
	if err != nil {
		return nil, err
	}
	return &internalv1.VoteResponse{Header: headerOut(r.RPCHeader), Term: r.Term, Granted: r.Granted}, nil
}

// PreVote implements internalv1.RaftServer.
func (v *service) PreVote(ctx context.Context, m *internalv1.PreVoteRequest) (*internalv1.PreVoteResponse, error) {
	r, err := submitAs[*raft.RequestPreVoteResponse](ctx, v, m.GetHeader(), &raft.RequestPreVoteRequest{
		RPCHeader: headerIn(m.GetHeader()), Term: m.GetTerm(),
		LastLogIndex: m.GetLastIndex(), LastLogTerm: m.GetLastTerm(),
	}, nil)
	if err != nil {
		return nil, err
	}
	granted := r.Granted && !v.t.replica.VotedAgainst(m.GetTerm(), string(candidate(m.GetHeader())))
	return &internalv1.PreVoteResponse{Header: headerOut(r.RPCHeader), Term: r.Term, Granted: granted}, nil
}

// TimeoutNow implements internalv1.RaftServer.
func (v *service) TimeoutNow(ctx context.Context, m *internalv1.TimeoutNowRequest) (*internalv1.TimeoutNowResponse, error) {
	if err := v.authorize(ctx); err != nil {
		return nil, err
	}
	v.t.replica.Chosen(m.GetHeader().GetId()) // before the election begins
	r, err := submitAs[*raft.TimeoutNowResponse](ctx, v, m.GetHeader(), &raft.TimeoutNowRequest{RPCHeader: headerIn(m.GetHeader())}, nil)
	if err != nil {
		return nil, err
	}
	return &internalv1.TimeoutNowResponse{Header: headerOut(r.RPCHeader)}, nil
}

// ReadIndex implements internalv1.RaftServer.
func (v *service) ReadIndex(ctx context.Context, _ *internalv1.ReadIndexRequest) (*internalv1.ReadIndexResponse, error) {
	if err := v.authorize(ctx); err != nil {
		return nil, err
	}
	revision, err := v.t.replica.ReadIndex(ctx)
	if err != nil {
		return nil, apierr.ToGRPC(err)
	}
	return &internalv1.ReadIndexResponse{Revision: revision}, nil
}

// Change implements internalv1.RaftServer.
func (v *service) Change(ctx context.Context, m *internalv1.ChangeRequest) (*internalv1.ChangeResponse, error) {
	if err := v.authorize(ctx); err != nil {
		return nil, err
	}
	if err := v.t.replica.Change(ctx, m); err != nil {
		return nil, apierr.ToGRPC(err)
	}
	return &internalv1.ChangeResponse{}, nil
}

// Ping implements internalv1.RaftServer.
func (v *service) Ping(ctx context.Context, m *internalv1.PingRequest) (*internalv1.PingResponse, error) {
	if err := v.authorize(ctx); err != nil {
		return nil, err
	}
	if err := v.addressed(m.GetHeader()); err != nil {
		return nil, apierr.ToGRPC(err)
	}
	v.t.finder.claim(m.GetHeader().GetId(), m.GetHeader().GetAddress())
	return &internalv1.PingResponse{Address: v.t.cfg.Address}, nil
}
