package raftnet

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// forwardStream is the stream on which this follower sends batches of commands to a leader.
type forwardStream struct {
	peer   *Peer
	stream grpc.BidiStreamingClient[internalv1.ForwardRequest, internalv1.ForwardResponse]
	cancel context.CancelFunc
	dead   chan struct{}

	mu   sync.Mutex
	next uint64
	open map[uint64]chan []internalv1.ForwardOutcome
}

// ErrNotSent means that the commands have certainly not reached the peer.
var ErrNotSent = errors.New("the commands were not sent")

// Forward sends a batch of commands to the leader and waits for the outcomes, until ctx ends. After
// an error other than ErrNotSent, the commands may or may not be in the log.
func (p *Peer) Forward(ctx context.Context, commands [][]byte) ([]internalv1.ForwardOutcome, error) {
	f, err := p.forwardStream()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	return f.call(ctx, commands)
}

func (p *Peer) forwardStream() (*forwardStream, error) {
	p.forwardMu.Lock()
	defer p.forwardMu.Unlock()
	if p.forwards != nil && p.forwards.alive() {
		return p.forwards, nil
	}
	ctx, cancel := context.WithCancel(p.pool.ctx)
	guard := time.AfterFunc(p.pool.cfg.CallTimeout, cancel)
	stream, err := internalv1.NewRaftClient(p.bulk).Forward(ctx)
	if !guard.Stop() {
		err = errSilent
	}
	if err != nil {
		cancel()
		return nil, p.failed(err)
	}
	f := &forwardStream{peer: p, stream: stream, cancel: cancel, dead: make(chan struct{}),
		open: map[uint64]chan []internalv1.ForwardOutcome{}}
	p.pool.wg.Go(f.receive)
	p.forwards = f
	return f, nil
}

func (f *forwardStream) alive() bool {
	select {
	case <-f.dead:
		return false
	default:
		return f.stream.Context().Err() == nil
	}
}

func (f *forwardStream) call(ctx context.Context, commands [][]byte) ([]internalv1.ForwardOutcome, error) {
	answer := make(chan []internalv1.ForwardOutcome, 1)
	number, err := f.transmit(commands, answer)
	if err != nil {
		return nil, err
	}
	defer func() {
		f.mu.Lock()
		delete(f.open, number)
		f.mu.Unlock()
	}()
	select {
	case outcomes := <-answer:
		if len(outcomes) != len(commands) {
			return nil, errors.New("the leader's response does not match the number of commands")
		}
		return outcomes, nil
	case <-f.dead:
		return nil, fmt.Errorf("the connection to the leader %s is lost", f.peer.ID)
	case <-ctx.Done():
		// Close the connections, so that the commands cannot still arrive once the network
		// partition heals, long after the caller was told that they failed.
		f.peer.pool.drop(f.peer)
		return nil, fmt.Errorf("the leader %s did not respond in time, or no longer leads", f.peer.ID)
	}
}

func (f *forwardStream) transmit(commands [][]byte, answer chan []internalv1.ForwardOutcome) (uint64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next++
	f.open[f.next] = answer
	if err := f.stream.Send(&internalv1.ForwardRequest{Batch: f.next, Commands: commands}); err != nil {
		delete(f.open, f.next)
		return 0, fmt.Errorf("send to the leader %s: %w", f.peer.ID, err)
	}
	return f.next, nil
}

func (f *forwardStream) receive() {
	defer close(f.dead)
	defer f.cancel()
	for {
		m, err := f.stream.Recv()
		if err != nil {
			_ = f.peer.failed(err) // waiting calls are ended by dead
			return
		}
		f.mu.Lock()
		answer := f.open[m.GetBatch()]
		delete(f.open, m.GetBatch())
		f.mu.Unlock()
		if answer != nil {
			answer <- m.GetOutcomes()
		}
	}
}

// forwardRoom limits the batches of one follower that the leader processes at a time.
const forwardRoom = 32

// Forward implements internalv1.RaftServer. The commands join the leader's own queue. Each batch is
// answered once all its commands have an outcome.
func (v *service) Forward(stream grpc.BidiStreamingServer[internalv1.ForwardRequest, internalv1.ForwardResponse]) error {
	ctx := stream.Context()
	if err := v.authorize(ctx); err != nil {
		return err
	}
	room := make(chan struct{}, forwardRoom)
	var sendMu sync.Mutex
	for {
		select {
		case room <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		case <-v.ctx.Done():
			return nil
		}
		m, err := stream.Recv()
		if err != nil {
			return ended(err)
		}
		v.t.replica.Forward(ctx, m.GetCommands(), func(outcomes []internalv1.ForwardOutcome) {
			sendMu.Lock()
			defer sendMu.Unlock()
			// If the stream has ended, the answer is no longer needed.
			_ = stream.Send(&internalv1.ForwardResponse{Batch: m.GetBatch(), Outcomes: outcomes})
			<-room
		})
	}
}
