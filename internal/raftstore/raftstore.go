package raftstore

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
	"github.com/wherry-project/wherry/internal/store"
)

// Store is one replica of the replicated store. It starts and stops its parts, and passes each call to one of them.
type Store struct {
	cfg       Config
	mem       *store.Mem
	fsm       *fsm
	disk      *raftdisk.Disk
	transport *raftnet.Transport
	metrics   *metrics
	abort     context.CancelFunc // aborts the transport's requests, and ends life.ctx
	closed    sync.Once
	caughtUp  atomic.Bool

	life       *lifetime
	lib        *library
	lead       *leaderTracker
	detector   *detector
	succession *succession
	reconfig   *reconfigurer
	reads      *readIndex
	writer     *writer
	compactor  *compactor
	monitor    *diskMonitor
}

var _ store.Store = (*Store)(nil)

const (
	// inFlight is the maximum number of batches in flight. A low limit makes the batches larger.
	inFlight = 2
	// maxAppend is the maximum number of entries in one append request. A follower with a slow disk
	// gets one request per Timeouts.Commit.
	maxAppend = 256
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
	s := assemble(cfg, d)
	if s.writer.origin, err = randomOrigin(); err == nil {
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
	c.SnapshotInterval = 24 * time.Hour // the compactor decides when to make snapshots
	c.SnapshotThreshold = math.MaxInt64
	c.NotifyCh = s.lead.elected
	c.Logger = raftLogger{log: s.cfg.Logger, quiet: newQuiet()}
	c.NoLegacyTelemetry = true
	r, err := raft.NewRaft(c, s.fsm, s.disk.Log, s.disk.Stable, s.disk.Snapshots, s.transport)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	s.lib.instance.Store(r)
	if err := s.metrics.register(s.cfg.Metrics, s); err != nil {
		s.abort()
		return errors.Join(err, r.Shutdown().Error())
	}
	s.monitor.watch.observe(func(took time.Duration) { s.metrics.syncs.Observe(took.Seconds()) })
	if err := s.electSelf(); err != nil {
		s.life.cancel()
		return errors.Join(err, r.Shutdown().Error())
	}
	s.life.spawn(s.lead.run)
	s.life.spawn(s.writer.propose)
	s.life.spawn(s.detector.run)
	s.life.spawn(func() { s.transport.FindMembers(s.life.ctx) })
	s.life.spawn(s.reconfig.maintainAddress)
	s.life.spawn(s.compactor.run)
	s.life.spawn(s.monitor.run)
	if s.cfg.LeadLast {
		s.life.spawn(s.succession.leadLast)
	}
	return nil
}

// electSelf makes the only voter of a cluster start an election immediately: there is no other
// member whose heartbeat it could wait for.
func (s *Store) electSelf() error {
	servers, err := s.lib.servers()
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
	return s.lib.reload(func(r *raft.ReloadableConfig) { r.HeartbeatTimeout = sooner })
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

// Register registers the Raft service with a server. Call it before the server serves.
func (s *Store) Register(server grpc.ServiceRegistrar) {
	s.transport.Register(s.life.ctx, server)
}

// Bootstrap makes this replica the first member of a new cluster. It fails if the replica already
// has data of a cluster.
func (s *Store) Bootstrap() error {
	err := s.lib.raft().BootstrapCluster(raft.Configuration{Servers: []raft.Server{{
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
		s.succession.handOver(ctx)
		// Raft answers requests only while it runs, so shut it down after all callers have
		// finished. A leader without a majority steps down when its lease expires, which ends their
		// waits.
		s.life.stop()
		s.abort()
		err = s.lib.raft().Shutdown().Error()
		s.transport.Close()
		s.metrics.close()
		err = errors.Join(err, s.disk.Close())
	})
	return err
}

// Ping returns when Raft's main loop and the state in memory have both responded, or when ctx ends.
// It needs no majority.
func (s *Store) Ping(ctx context.Context) {
	_ = s.life.await(ctx, s.lib.raft().VerifyLeader()) // ErrNotLeader is a response too
	s.Leadership()
	s.mem.Snapshot()
}

// Failed returns a channel that is closed when this replica cannot continue; Err returns the
// reason. The process should exit. Start a newer version or let the replica join again, depending
// on the reason.
func (s *Store) Failed() <-chan struct{} { return s.life.failed }

// Err returns the reason why this replica cannot continue, or nil.
func (s *Store) Err() error { return s.life.cause() }

// Revision returns the last revision that this replica has applied.
func (s *Store) Revision() uint64 { return s.mem.Revision() }

// Level returns the cluster's level, as far as this replica has applied the log.
func (s *Store) Level() level.Level { return s.mem.Level() }

// applying is called before entries are applied.
func (s *Store) applying() {
	r := s.lib.raft()
	if r == nil {
		return
	}
	s.transport.Committed(min(r.CommitIndex(), s.disk.Log.Durable()))
	s.compactor.wakeIfDue()
}
