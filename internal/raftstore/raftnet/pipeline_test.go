package raftnet

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// commitRecorder is a follower that records the commit index of each request, and never answers.
type commitRecorder struct {
	grpc.BidiStreamingClient[internalv1.AppendRequest, internalv1.AppendResponse]
	commits []uint64
}

func (r *commitRecorder) Send(req *internalv1.AppendRequest) error {
	r.commits = append(r.commits, req.GetCommitIndex())
	return nil
}

// durableLog is a log whose first 100 entries are on the disk.
type durableLog struct{ Log }

func (durableLog) Durable() uint64 { return 100 }

// TestCommitOvertakesEntry checks that a slow follower learns of a commit that happened before its entry was sent.
func TestCommitOvertakesEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		follower := &commitRecorder{}
		transport := &Transport{}
		l := &pipeline{
			set: &transport.replications,
			log: durableLog{},
			stream: &appendStream{
				stream:  follower,
				durable: durableLog{}.Durable,
				stopped: func() error { return nil },
				timeout: time.Hour,
				timer:   time.NewTimer(time.Hour),
				room:    make(chan struct{}, pipelineRoom),
			},
			wake:   wake.New(),
			closed: make(chan struct{}),
		}
		transport.replications.pipelines = map[*pipeline]bool{l: true}
		go l.announceCommits()
		defer close(l.closed)

		transport.Committed(7)
		synctest.Wait()
		req := &raft.AppendEntriesRequest{PrevLogEntry: 6, LeaderCommitIndex: 6, Entries: []*raft.Log{{Index: 7}}}
		if _, err := l.AppendEntries(req, &raft.AppendEntriesResponse{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if want := []uint64{6, 7}; !slices.Equal(follower.commits, want) {
			t.Errorf("the follower received the commit indexes %v, want %v", follower.commits, want)
		}
	})
}
