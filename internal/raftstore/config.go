package raftstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/store"
)

// Dial creates a connection to another member's address, authenticated on both sides. The store
// closes it if it has a Close method. Dial should not block, like grpc.NewClient.
type Dial func(ctx context.Context, address string) (grpc.ClientConnInterface, error)

// Config configures a replica.
type Config struct {
	// ID identifies the member and never changes. Address is where other members currently reach
	// it.
	ID, Address string
	// Cluster is the cluster's ID, which never changes. Members of other clusters are rejected; an
	// empty ID is not compared.
	Cluster string
	// Dir holds the log, the snapshots and the format file.
	Dir string
	// Codec decodes the records of snapshots for their readers.
	Codec *api.Codec
	// Sealer encrypts some records at rest; with nil, no record is encrypted.
	Sealer store.Sealer
	Dial   Dial
	// Find returns further addresses at which a member may be, such as the current DNS records of
	// its name. It is called while the member is unreachable at its listed address. Find may be
	// nil.
	Find func(ctx context.Context, id, listed string) []string
	// Authorize decides whether the peer of a call is a member. nil accepts every peer; use it only
	// in tests.
	Authorize func(ctx context.Context) error
	Logger    *slog.Logger
	// Metrics may be nil.
	Metrics  *prometheus.Registry
	Timeouts Timeouts
	Limits   Limits
	// LeadLast makes this replica avoid leading. It votes and may win an election, but transfers leadership as soon as
	// a voter without LeadLast can take it.
	LeadLast bool

	// Log is the kind of log: LogWherry (the default) or LogBolt. Open refuses a data directory that
	// has the other kind.
	Log string
	// FS is the file system for the log, the snapshots and the format file: the operating system's
	// if it is nil. Tests inject faults with it.
	FS raftlog.FS
	// DiskReport, if not nil, is called when the disk becomes slow or full and when it recovers. It
	// must not block.
	DiskReport func(DiskReport)
}

// The kinds of log.
const (
	LogWherry = raftdisk.LogWherry
	LogBolt   = raftdisk.LogBolt
)

// ErrDamaged means that a replica's data is damaged or incomplete. The replica can join again as a
// new member with an empty directory.
var ErrDamaged = raftdisk.ErrDamaged

// DiskReport describes a change in the state of the disk.
type DiskReport struct {
	// Path is the data directory, Message a description for people.
	Path, Message string
	// Slow and Full are the current state; if neither is set, the disk has recovered.
	Slow, Full bool
	// Delay is how long a sync takes, or has taken so far.
	Delay time.Duration
}

// Timeouts tune elections and waits; zero fields have defaults.
type Timeouts struct {
	// Heartbeat is how long a follower waits for its leader, Election how long a candidate waits
	// for votes, Lease how long a leader stays leader without a quorum. Defaults: 450 ms, 450 ms,
	// 400 ms. If the leader's connections are closed, followers wait only for Lease.
	Heartbeat, Election, Lease time.Duration
	// Request bounds a read or write whose caller has no earlier deadline: 10 s.
	Request time.Duration
	// Commit is the interval at which the leader repeats the commit index to followers: 250 ms. The
	// leader also announces each new commit immediately.
	Commit time.Duration
	// Find is the interval at which a follower checks that the other members are at their listed
	// addresses: 30 s.
	Find time.Duration
}

// Limits bound memory and entries; zero fields have defaults.
type Limits struct {
	// Mem bounds the state's ring and a command's size.
	Mem store.Limits
	// EntryCommands and EntryBytes limit the commands that share one log entry: 512, 512 KiB. A
	// larger command gets its own entry.
	EntryCommands, EntryBytes int
	// Queue is the capacity of the queue of commands that wait for a log entry; further callers
	// block until there is room: 4096.
	Queue int
	// SnapshotEntries is the number of log entries after which a snapshot is made: 16384.
	// TrailingEntries is the number of older entries kept in the log: 8192.
	SnapshotEntries, TrailingEntries uint64
}

// call returns the timeout for small requests to another member.
func (t Timeouts) call() time.Duration { return max(time.Second, 2*t.Heartbeat) }

// bounded limits ctx to the request timeout.
func (t Timeouts) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, t.Request)
}

// preVoteDelay returns how long this replica waits before it asks for pre-votes.
func (c Config) preVoteDelay() time.Duration {
	if !c.LeadLast {
		return 0
	}
	return c.Timeouts.Election / 2
}

func (c Config) withDefaults() Config {
	set(&c.Timeouts.Heartbeat, 450*time.Millisecond)
	set(&c.Timeouts.Election, max(c.Timeouts.Heartbeat, 450*time.Millisecond))
	set(&c.Timeouts.Lease, c.Timeouts.Heartbeat*8/9)
	set(&c.Timeouts.Request, 10*time.Second)
	set(&c.Timeouts.Commit, 250*time.Millisecond)
	set(&c.Timeouts.Find, 30*time.Second)
	set(&c.Log, LogWherry)
	if c.FS == nil {
		c.FS = raftlog.Disk{}
	}
	set(&c.Limits.EntryCommands, 512)
	set(&c.Limits.EntryBytes, 512<<10)
	set(&c.Limits.Queue, 4096)
	set(&c.Limits.SnapshotEntries, 16384)
	set(&c.Limits.TrailingEntries, 8192)
	return c
}

func set[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

func (c Config) validate() error {
	switch {
	case c.ID == "":
		return errors.New("raft store: no member id")
	case c.Address == "":
		return errors.New("raft store: no address")
	case c.Dir == "":
		return errors.New("raft store: no data directory")
	case c.Log != LogWherry && c.Log != LogBolt:
		return fmt.Errorf("raft store: unknown log format %q; use %s or %s", c.Log, LogWherry, LogBolt)
	case c.Codec == nil || c.Dial == nil || c.Logger == nil:
		return errors.New("raft store: codec, dialer and logger are required")
	}
	return nil
}
