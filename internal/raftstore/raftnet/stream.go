package raftnet

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
)

var (
	errStreamEnded = errors.New("the stream to the peer has ended")
	errStreamBusy  = errors.New("too many requests to the peer are in flight")
	errSilent      = errors.New("no response in time")
)

// appendStream sends append-entries requests and matches them with the answers, which arrive in
// order. It ends if the peer does not answer a request within the timeout.
type appendStream struct {
	stream  grpc.BidiStreamingClient[internalv1.AppendRequest, internalv1.AppendResponse]
	cancel  context.CancelFunc
	to      recipient
	durable func() uint64
	stopped func() error
	heard   func(id string, m *internalv1.AppendResponse) // is called with every answer
	timeout time.Duration
	room    chan struct{} // holds a token for each request in flight
	dead    chan struct{} // closed when the stream has ended

	sendMu sync.Mutex // keeps the order of queue the same as on the wire

	mu    sync.Mutex
	queue []*appendCall
	timer *time.Timer
	ended bool
}

// appendCall is one request in flight.
type appendCall struct {
	req   *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	start time.Time
	done  chan struct{} // closed when resp or err is set
	err   error
	// answered is called before done is closed, in the order of the requests; it must not block.
	answered func(*appendCall)
}

// openAppend opens a stream on a connection. It waits for at most open; answer is the timeout of
// each request.
func (o *peerPool) openAppend(to recipient, conn grpc.ClientConnInterface, open, answer time.Duration, room int) (*appendStream, error) {
	ctx, cancel := context.WithCancel(o.ctx)
	guard := time.AfterFunc(open, cancel)
	stream, err := internalv1.NewRaftClient(conn).Append(ctx)
	if !guard.Stop() {
		err = errSilent
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("open append stream: %w", err)
	}
	s := &appendStream{
		stream: stream, cancel: cancel, to: to, durable: o.cfg.Log.Durable, stopped: o.replica.Err, heard: o.health.recordFitness,
		timeout: answer, room: make(chan struct{}, room), dead: make(chan struct{}),
	}
	s.timer = time.AfterFunc(answer, cancel)
	s.timer.Stop()
	o.wg.Go(s.receive)
	return s, nil
}

// send sends a request. If too many are in flight, it waits, or returns errStreamBusy if wait is
// false.
func (s *appendStream) send(c *appendCall, wait bool) error {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	if err := s.stopped(); err != nil {
		return err
	}
	select {
	case s.room <- struct{}{}:
	default:
		if !wait {
			return errStreamBusy
		}
		select {
		case s.room <- struct{}{}:
		case <-s.dead:
			return errStreamEnded
		}
	}
	if !s.enqueue(c) {
		return errStreamEnded
	}
	messages := appendOut(s.to, c.req)
	messages[0].CommitIndex = min(messages[0].CommitIndex, s.durable())
	for _, m := range messages {
		if err := s.stream.Send(m); err != nil {
			s.close() // receive gets the reason and ends all calls
			return errStreamEnded
		}
	}
	return nil
}

func (s *appendStream) enqueue(c *appendCall) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return false
	}
	s.queue = append(s.queue, c)
	if len(s.queue) == 1 {
		s.timer.Reset(s.timeout)
	}
	return true
}

func (s *appendStream) dequeue() *appendCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 {
		return nil
	}
	c := s.queue[0]
	s.queue[0] = nil
	s.queue = s.queue[1:]
	if len(s.queue) == 0 {
		s.timer.Stop()
	} else {
		s.timer.Reset(s.timeout)
	}
	return c
}

func (s *appendStream) receive() {
	var err error
	for {
		var m *internalv1.AppendResponse
		if m, err = s.stream.Recv(); err != nil {
			break
		}
		c := s.dequeue()
		if c == nil {
			err = errors.New("the peer sent a response without a request")
			break
		}
		if m.GetError() != "" {
			c.err = errors.New(m.GetError())
		}
		s.heard(s.to.member, m)
		appendResponseIn(m, c.resp)
		c.finish()
		<-s.room
	}
	s.close()
	s.mu.Lock()
	rest := s.queue
	s.queue = nil
	s.ended = true
	s.timer.Stop()
	s.mu.Unlock()
	close(s.dead)
	for _, c := range rest {
		c.err = fmt.Errorf("append to the peer: %w", err)
		close(c.done)
	}
}

func (c *appendCall) finish() {
	if c.answered != nil {
		c.answered(c)
	}
	close(c.done)
}

func (s *appendStream) close() { s.cancel() }

func (s *appendStream) alive() bool {
	select {
	case <-s.dead:
		return false
	default:
		return s.stream.Context().Err() == nil
	}
}
