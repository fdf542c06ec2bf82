package dispatch

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// sentRevisions is a stream that records the revisions of deltas. It has no lock, so the race detector notices a second sender.
type sentRevisions struct {
	grpc.BidiStreamingServer[wherryv1.SessionRequest, wherryv1.SessionResponse]
	all []uint64
}

func (s *sentRevisions) Send(m *wherryv1.SessionResponse) error {
	s.all = append(s.all, m.GetDelta().GetRevision())
	return nil
}

func TestPushedMessagesAreSentInOrderUntilTheSessionEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const pushers, each = 4, 1000
		ctx, cancel := context.WithCancelCause(t.Context())
		stream := &sentRevisions{}
		se := &session{s: &Server{}, stream: stream, cancel: cancel, done: ctx.Done(), down: make(chan *wherryv1.SessionResponse, 2)}
		push := func(revision uint64) {
			if err := se.deltas(t.Context(), []*wherryv1.Delta{{Revision: revision}}); err != nil {
				t.Error(err)
			}
		}
		var pushing sync.WaitGroup
		for pusher := range uint64(pushers) {
			pushing.Go(func() {
				for i := range uint64(each) {
					push(pusher*each + i)
				}
			})
		}
		pushing.Wait()
		synctest.Wait()
		cancel(nil)
		push(0)
		synctest.Wait()

		if len(stream.all) != pushers*each {
			t.Fatalf("%d messages were sent, want %d", len(stream.all), pushers*each)
		}
		var next [pushers]uint64
		for _, revision := range stream.all {
			pusher := revision / each
			if got := revision % each; got != next[pusher] {
				t.Fatalf("pusher %d: message %d was sent, want %d", pusher, got, next[pusher])
			}
			next[pusher]++
		}
	})
}
