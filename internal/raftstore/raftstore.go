package raftstore

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
	"github.com/wherry-project/wherry/internal/store"
)

// Store is one replica of the replicated store.
type Store struct {
	cfg       Config
	log       *slog.Logger
	mem       *store.Mem
	fsm       *fsm
	disk      *raftdisk.Disk
	watch     diskWatch
	refused   atomic.Bool // whether a full disk has failed a write since watchDisk's last check
	transport *raftnet.Transport
	abort     context.CancelFunc // aborts the transport's requests, and ends ctx
	raft      *raft.Raft
	metrics   *metrics

	// ctx ends when the store closes. It is for the store's own goroutines; callers pass their own
	// contexts.
	ctx     context.Context
	cancel  context.CancelFunc
	spawnMu sync.Mutex
	wg      sync.WaitGroup
	closed  sync.Once

	// origin and numbers identify this process's proposals.
	origin     uint64
	numbers    atomic.Uint64
	queue      chan *proposal
	places     chan struct{}
	expectedMu sync.Mutex
	expected   map[uint64]*proposal

	reads    reads
	detector *detector
	moving   chan struct{} // held while a member's address is changed
	lead     lead
	elected  chan bool
	compact  wake.Signal

	predecessor predecessor

	// running is set to raft once NewRaft has returned, because the state machine already runs
	// before that.
	running atomic.Pointer[raft.Raft]
	failure atomic.Pointer[error]
	failed  chan struct{}
}

var _ store.Store = (*Store)(nil)

const (
	// inFlight is the maximum number of batches in flight. A low limit makes the batches larger.
	inFlight = 2
	// maxAppend is the maximum number of entries in one append request. A follower with a slow disk
	// gets one request per Timeouts.Commit.
	maxAppend = 256
	// logBytes is the size of the log at which a snapshot is made, and trailingBytes roughly how
	// much of the log is kept after it.
	logBytes      = 64 << 20
	trailingBytes = 32 << 20
)

// Open starts the replica on its data directory. A new replica is idle until Bootstrap makes it the
// first member of a cluster or another member adds it.
func Open(cfg Config) (*Store, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	d, err := raftdisk.Open(cfg.FS, cfg.Dir, cfg.ID, cfg.Cluster, cfg.Log, cfg.Logger)
	if err != nil {
		return nil, err
	}
	s := &Store{
		cfg: cfg, log: cfg.Logger, disk: d,
		mem:   store.NewMem(cfg.Codec, cfg.Limits.Mem),
		queue: make(chan *proposal, cfg.Limits.Queue), places: make(chan struct{}, inFlight),
		expected: map[uint64]*proposal{}, elected: make(chan bool, 16), compact: wake.New(),
		failed: make(chan struct{}),
	}
	s.mem.Use(cfg.Sealer)
	// Raft's interface passes no contexts, and Raft still sends requests while the store closes. So
	// these requests have their own context.
	requests, abort := context.WithCancel(context.Background())
	s.abort = abort
	s.ctx, s.cancel = context.WithCancel(requests)
	s.transport = raftnet.New(requests, raftnet.Config{
		ID: cfg.ID, Address: cfg.Address, Cluster: cfg.Cluster, Dial: cfg.Dial, Find: cfg.Find, Authorize: cfg.Authorize,
		Logger: cfg.Logger, Log: d.Log, CallTimeout: cfg.Timeouts.call(), FindInterval: cfg.Timeouts.Find,
		PreVoteDelay: cfg.preVoteDelay(),
	}, replica{s})
	s.reads.s = s
	s.detector = newDetector(s)
	s.moving = make(chan struct{}, 1)
	d.Log.Failed = s.fail
	d.Log.Leads = s.leadsNow
	d.Log.Watch = s.watch.begin
	s.lead.changed = make(chan struct{})
	s.fsm = &fsm{mem: s.mem, done: s.done, committed: d.Log.WaitCommitted, batch: s.applying, failed: s.fail}
	if s.origin, err = randomOrigin(); err == nil {
		err = s.start()
	}
	if err != nil {
		s.abort()
		s.transport.Close()
		return nil, errors.Join(err, d.Close())
	}
	return s, nil
}

func (s *Store) start() error {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(s.cfg.ID)
	c.HeartbeatTimeout = s.cfg.Timeouts.Heartbeat
	c.ElectionTimeout = s.cfg.Timeouts.Election
	c.LeaderLeaseTimeout = s.cfg.Timeouts.Lease
	c.CommitTimeout = s.cfg.Timeouts.Commit
	c.MaxAppendEntries = maxAppend
	c.BatchApplyCh = true
	c.ShutdownOnRemove = false
	c.TrailingLogs = s.cfg.Limits.TrailingEntries
	c.SnapshotInterval = 24 * time.Hour // compactLog decides when to make snapshots
	c.SnapshotThreshold = math.MaxInt64
	c.NotifyCh = s.elected
	c.Logger = raftLogger{log: s.log, quiet: newQuiet()}
	c.NoLegacyTelemetry = true
	r, err := raft.NewRaft(c, s.fsm, s.disk.Log, s.disk.Stable, s.disk.Snapshots, s.transport)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	s.raft = r
	s.running.Store(r)
	if s.metrics, err = newMetrics(s, s.cfg.Metrics); err != nil {
		s.abort()
		return errors.Join(err, r.Shutdown().Error())
	}
	s.watch.observe(func(took time.Duration) { s.metrics.syncs.Observe(took.Seconds()) })
	if err := s.electSelf(); err != nil {
		s.cancel()
		return errors.Join(err, r.Shutdown().Error())
	}
	s.spawn(s.followLeadership)
	s.spawn(s.propose)
	s.spawn(s.detector.run)
	s.spawn(func() { s.transport.FindMembers(s.ctx) })
	s.spawn(s.maintainAddress)
	s.spawn(s.compactLog)
	s.spawn(s.watchDisk)
	if s.cfg.LeadLast {
		s.spawn(s.leadLast)
	}
	return nil
}

// electSelf makes the only voter of a cluster start an election immediately: there is no other
// member whose heartbeat it could wait for.
func (s *Store) electSelf() error {
	servers, err := s.servers()
	if err != nil {
		return err
	}
	for _, m := range servers {
		if (m.Suffrage == raft.Voter) != (m.ID == raft.ServerID(s.cfg.ID)) {
			return nil
		}
	}
	// Shortening the heartbeat timeout makes a follower check its timer now.
	sooner := s.cfg.Timeouts.Heartbeat - time.Millisecond
	if len(servers) == 0 || sooner < s.cfg.Timeouts.Lease {
		return nil
	}
	return s.detector.reload(func(r *raft.ReloadableConfig) { r.HeartbeatTimeout = sooner })
}

// randomOrigin returns an ID that distinguishes this process's proposals from the proposals of
// every other process, including earlier processes of the same member.
func randomOrigin() (uint64, error) {
	var b [8]byte
	if _, err := rand.Read(b[:]); err != nil {
		return 0, err
	}
	return binary.LittleEndian.Uint64(b[:]), nil
}

// spawn starts a goroutine that Close waits for. It returns false once the store is closed.
func (s *Store) spawn(f func()) bool {
	s.spawnMu.Lock()
	defer s.spawnMu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	s.wg.Go(f)
	return true
}

// Register registers the Raft service with a server. Call it before the server serves.
func (s *Store) Register(server grpc.ServiceRegistrar) {
	s.transport.Register(s.ctx, server)
}

// Bootstrap makes this replica the first member of a new cluster. It fails if the replica already
// has data of a cluster.
func (s *Store) Bootstrap() error {
	err := s.raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(s.cfg.ID), Address: raft.ServerAddress(s.cfg.Address),
	}}}).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return apierr.New(apierr.ErrConflict, "%s already contains a cluster's data; nothing was changed", s.cfg.Dir)
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// Close stops the replica. If it leads and another member can take over, it transfers leadership
// first. Pending writes fail with an error that says whether they may have been committed. ctx
// limits only the transfer; after that, Close waits for the disk, however long a sync takes. A
// caller that cannot wait has to abandon the call, as [daemon.Run] does.
//
// [daemon.Run]: github.com/wherry-project/wherry/internal/base/daemon.Run
func (s *Store) Close(ctx context.Context) error {
	var err error
	s.closed.Do(func() {
		s.handOver(ctx)
		s.spawnMu.Lock()
		s.cancel()
		s.spawnMu.Unlock()
		// Raft answers requests only while it runs, so shut it down after all callers have
		// finished. A leader without a majority steps down when its lease expires, which ends their
		// waits.
		s.wg.Wait()
		s.abort()
		err = s.raft.Shutdown().Error()
		s.transport.Close()
		s.metrics.close()
		err = errors.Join(err, s.disk.Close())
	})
	return err
}

// await waits for the result of a Raft future, until ctx ends.
func (s *Store) await(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	if !s.spawn(func() { done <- f.Error() }) {
		return raftnet.ErrClosed
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Ping returns when Raft's main loop and the state in memory have both responded, or when ctx ends.
// It needs no majority.
func (s *Store) Ping(ctx context.Context) {
	_ = s.await(ctx, s.raft.VerifyLeader()) // ErrNotLeader is a response too
	s.Leadership()
	s.mem.Snapshot()
}

// Failed returns a channel that is closed when this replica cannot continue; Err returns the
// reason. The process should exit. Start a newer version or let the replica join again, depending
// on the reason.
func (s *Store) Failed() <-chan struct{} { return s.failed }

// Err returns the reason why this replica cannot continue, or nil.
func (s *Store) Err() error {
	if e := s.failure.Load(); e != nil {
		return *e
	}
	return nil
}

func (s *Store) fail(err error) {
	err = fmt.Errorf("this replica has stopped to avoid diverging from the others: %w", err)
	if s.failure.CompareAndSwap(nil, &err) {
		s.log.Error("replica has stopped", "err", err)
		close(s.failed)
	}
}

// err returns an Unavailable error if the store is closed or has failed.
func (s *Store) err() error {
	if s.ctx.Err() != nil {
		return apierr.Unavailable("%w", raftnet.ErrClosed)
	}
	if err := s.Err(); err != nil {
		return apierr.Unavailable("%w", err)
	}
	return nil
}

// Revision returns the last revision that this replica has applied.
func (s *Store) Revision() uint64 { return s.mem.Revision() }

// Level returns the cluster's level, as far as this replica has applied the log.
func (s *Store) Level() level.Level { return s.mem.Level() }

// leadsNow is like leads, but may also be called before NewRaft has returned.
func (s *Store) leadsNow() bool {
	r := s.running.Load()
	return r != nil && r.State() == raft.Leader
}

// applying is called before entries are applied.
func (s *Store) applying() {
	r := s.running.Load()
	if r == nil {
		return
	}
	s.transport.Committed(min(r.CommitIndex(), s.disk.Log.Durable()))
	bytes, entries := s.disk.Log.SinceSnapshot()
	if snapshotDue(bytes, entries, s.cfg.Limits.SnapshotEntries, uint64(s.disk.Snapshots.Newest())) {
		s.compact.Send()
	}
}

// snapshotDue reports whether the log has grown enough for a snapshot. The log must reach at least
// half the size of the last snapshot, so that each byte of log costs at most about two bytes of
// snapshots, however large the state is. The threshold is also limited by the size of the state, or
// a constant, so that a restart never reads much more than the state.
func snapshotDue(bytes, entries, limit, last uint64) bool {
	return (bytes >= logBytes || entries >= limit) && bytes >= last/2
}

// snapshotRetry is the delay after a failed snapshot, for example on a full disk: the next write
// alone would not make it succeed.
const snapshotRetry = 5 * time.Second

// compactLog makes a snapshot whenever the log has grown enough, and lets the library truncate the
// log before it.
func (s *Store) compactLog() {
	for {
		if !wake.Wait(s.ctx, s.compact, nil) {
			return
		}
		bytes, entries := s.disk.Log.SinceSnapshot()
		if entries == 0 {
			continue
		}
		trailing := min(s.cfg.Limits.TrailingEntries, max(64, trailingBytes/max(1, bytes/entries)))
		err := s.detector.reload(func(r *raft.ReloadableConfig) { r.TrailingLogs = trailing })
		if err == nil {
			err = s.raft.Snapshot().Error()
		}
		switch {
		case err == nil:
			s.disk.Log.Snapshotted()
		case !errors.Is(err, raft.ErrNothingNewToSnapshot) && s.ctx.Err() == nil:
			s.log.Warn("create snapshot failed", "err", err, "retry", snapshotRetry)
			wake.Sleep(s.ctx, snapshotRetry)
		}
	}
}
