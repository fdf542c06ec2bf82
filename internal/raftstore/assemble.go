package raftstore

import (
	"context"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
	"github.com/wherry-project/wherry/internal/store"
)

// assemble creates the parts of a store and connects them. It starts nothing.
func assemble(cfg Config, d *raftdisk.Disk) *Store {
	// Raft's interface passes no contexts, and Raft still sends requests while the store closes. So
	// these requests have their own context.
	requests, abort := context.WithCancel(context.Background())
	s := &Store{
		cfg:     cfg,
		mem:     store.NewMem(cfg.Codec, cfg.Limits.Mem),
		disk:    d,
		metrics: newMetrics(),
		abort:   abort,
		life:    newLifetime(requests, cfg.Logger),
		lib:     &library{},
	}
	s.mem.Use(cfg.Sealer)
	s.transport = raftnet.New(requests, raftnet.Config{
		ID: cfg.ID, Address: cfg.Address, Cluster: cfg.Cluster, Dial: cfg.Dial, Find: cfg.Find, Authorize: cfg.Authorize,
		Logger: cfg.Logger, Log: d.Log, CallTimeout: cfg.Timeouts.call(), FindInterval: cfg.Timeouts.Find,
		PreVoteDelay: cfg.preVoteDelay(),
	}, replica{s})
	s.fsm = &fsm{mem: s.mem, committed: d.Log.WaitCommitted, batch: s.applying, failed: s.life.fail}
	s.assembleMembership(cfg)
	s.assembleData(cfg)
	s.fsm.done = s.writer.done
	d.Log.Failed = s.life.fail
	d.Log.Leads = s.lib.leads
	d.Log.Watch = s.monitor.watch.begin
	return s
}

// assembleMembership creates the parts that deal with the leader and the members.
func (s *Store) assembleMembership(cfg Config) {
	s.lead = &leaderTracker{
		id:        cfg.ID,
		leadsLast: cfg.LeadLast,
		timeouts:  cfg.Timeouts,
		log:       cfg.Logger,
		life:      s.life,
		lib:       s.lib,
		transport: s.transport,
		elected:   make(chan bool, 16),
		changed:   make(chan struct{}),
	}
	s.detector = &detector{
		id:        cfg.ID,
		leadsLast: cfg.LeadLast,
		timeouts:  cfg.Timeouts,
		log:       cfg.Logger,
		life:      s.life,
		lib:       s.lib,
		lead:      s.lead,
		wake:      wake.New(),
		opened:    map[string]int{},
	}
	s.succession = &succession{
		id:        cfg.ID,
		timeouts:  cfg.Timeouts,
		log:       cfg.Logger,
		life:      s.life,
		lib:       s.lib,
		lead:      s.lead,
		transport: s.transport,
	}
	s.reconfig = &reconfigurer{
		id:         cfg.ID,
		address:    cfg.Address,
		leadsLast:  cfg.LeadLast,
		timeouts:   cfg.Timeouts,
		log:        cfg.Logger,
		life:       s.life,
		lib:        s.lib,
		lead:       s.lead,
		succession: s.succession,
		transport:  s.transport,
		moving:     make(chan struct{}, 1),
	}
}

// assembleData creates the parts that read, write and look after the disk.
func (s *Store) assembleData(cfg Config) {
	s.reads = &readIndex{
		timeouts:  cfg.Timeouts,
		life:      s.life,
		lib:       s.lib,
		lead:      s.lead,
		transport: s.transport,
		entries:   s.disk.Log,
		fsm:       s.fsm,
	}
	s.writer = &writer{
		id:       cfg.ID,
		dir:      cfg.Dir,
		sealer:   cfg.Sealer,
		limits:   cfg.Limits,
		timeouts: cfg.Timeouts,
		life:     s.life,
		lib:      s.lib,
		lead:     s.lead,
		reads:    s.reads,
		mem:      s.mem,
		entries:  s.disk.Log,
		metrics:  s.metrics,
		queue:    make(chan *proposal, cfg.Limits.Queue),
		places:   make(chan struct{}, inFlight),
		expected: map[uint64]*proposal{},
	}
	s.compactor = &compactor{
		limits:    cfg.Limits,
		log:       cfg.Logger,
		life:      s.life,
		lib:       s.lib,
		entries:   s.disk.Log,
		snapshots: s.disk.Snapshots,
		due:       wake.New(),
	}
	s.monitor = &diskMonitor{
		dir:        cfg.Dir,
		report:     cfg.DiskReport,
		timeouts:   cfg.Timeouts,
		log:        cfg.Logger,
		life:       s.life,
		lib:        s.lib,
		entries:    s.disk.Log,
		writer:     s.writer,
		succession: s.succession,
		metrics:    s.metrics,
	}
}
