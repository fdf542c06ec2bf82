package raftnet

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// Config configures a Transport. Dial, Find and Authorize are as in raftstore.Config.
type Config struct {
	// ID, Address and Cluster identify this member to the others.
	ID, Address, Cluster string
	Dial                 func(ctx context.Context, address string) (grpc.ClientConnInterface, error)
	Find                 func(ctx context.Context, id, listed string) []string
	Authorize            func(ctx context.Context) error
	Logger               *slog.Logger
	// Log is this member's log.
	Log Log
	// CallTimeout is the timeout for small requests.
	CallTimeout time.Duration
	// FindInterval is the interval at which a follower checks that the other members are at their
	// listed addresses.
	FindInterval time.Duration
	// PreVoteDelay delays this member's elections, so that another candidate can win first.
	PreVoteDelay time.Duration
}

// Log is the part of the log that the transport uses.
type Log interface {
	// Durable returns the index up to which the log survives a power failure. Higher commit indexes
	// are not announced to anyone.
	Durable() uint64
	// Wait waits until the entry at index is durable, or until end is closed. Only then is the entry
	// acknowledged.
	Wait(end <-chan struct{}, index uint64) error
}

// Replica is the part of the store that the transport uses.
type Replica interface {
	// Raft returns the library's instance, or nil until it has started.
	Raft() *raft.Raft
	// Err returns the error that has stopped this member, or nil. A stopped member must neither
	// send nor confirm entries.
	Err() error
	// VotedAgainst reports whether this member has recently voted for another candidate in a term.
	VotedAgainst(term uint64, candidate string) bool
	// VoteTook receives the time that another member took to vote.
	VoteTook(id string, d time.Duration)
	// Connected is called when a member opens a stream for entries or heartbeats, and ended when the
	// stream has ended.
	Connected(id string) (ended func())
	// Fitness describes this member as a leader. It must not block.
	Fitness() Fitness
	// Chosen is called when a leader transfers its leadership to this member.
	Chosen(by string)

	// Forward proposes the commands of another member. It calls answer once, with all outcomes.
	Forward(ctx context.Context, commands [][]byte, answer func([]internalv1.ForwardOutcome))
	// ReadIndex returns a revision that includes every write acknowledged before the call. It fails
	// if this member does not lead.
	ReadIndex(ctx context.Context) (uint64, error)
	// Change makes a membership change that another member has requested.
	Change(ctx context.Context, change *internalv1.ChangeRequest) error
}
