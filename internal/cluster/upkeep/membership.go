// Package upkeep has the loops with which a running member maintains itself: its place in the Raft group and
// member.json, its certificate, the administrator's kubeconfig, the API's address, reports about its disk, and the
// duties of a standby and of its voter.
package upkeep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// startupTimeout is how long the startup waits until this member has the current
	// state. After that, the daemon reports readiness to the service manager even without
	// a quorum, because the other members may be waiting to be started.
	startupTimeout = 10 * time.Second
	// admissionTimeout is how long a peer may take to admit this member.
	admissionTimeout = time.Minute
	// saveInterval is the interval at which member.json is updated.
	saveInterval = 5 * time.Second
	// leaderlessTimeout is how long there must be no leader before the member asks
	// its peers whether it was removed.
	leaderlessTimeout = 10 * time.Second
	// checkRemovedTimeout is the timeout for asking one peer.
	checkRemovedTimeout = 5 * time.Second
)

// Replica is what Membership needs of raftstore.Store.
type Replica interface {
	store.Reader
	Level() level.Level
	Members() []raftstore.Member
	Leadership() (raftstore.Leadership, <-chan struct{})
}

// MembershipConfig connects a Membership to the other parts.
type MembershipConfig struct {
	DataDir string
	// Member is the content of member.json at startup.
	Member member.Member
	// Address is this member's gRPC address.
	Address string
	Replica Replica
	// MemberKeys returns the pinned keys of all members.
	MemberKeys func(context.Context) ([]string, error)
	// CheckOwnKey returns pki.ErrPinned if the replica's state rejects this member's key.
	CheckOwnKey func() error
	// Enter asks the member at an address to admit this member.
	Enter func(ctx context.Context, address string, r *internalv1.EnterRequest) error
	// Extend tells the service manager that the startup takes longer, and why.
	Extend func(by time.Duration, status string) error
	// Warn records a warning Event, and returns when it is stored.
	Warn func(ctx context.Context, reason, message string) error
	Log  *slog.Logger
}

// Membership brings a member into the Raft group, completes its rebuild after a loss of data, and notices
// its removal.
type Membership struct {
	cfg    MembershipConfig
	onDisk atomic.Pointer[member.Member] // the content of member.json; only Maintain replaces it
	// rewritten is closed and replaced after onDisk has changed.
	rewritten atomic.Pointer[chan struct{}]
}

// NewMembership returns the Membership of cfg.Member.
func NewMembership(cfg MembershipConfig) *Membership {
	m := &Membership{cfg: cfg}
	m.onDisk.Store(&cfg.Member)
	m.rewritten.Store(new(make(chan struct{})))
	return m
}

// IsStandby reports whether member.json says that this member is a standby.
func (m *Membership) IsStandby() bool { return m.onDisk.Load().Standby }

// AwaitStandby waits until IsStandby is true. It returns false if ctx has ended.
func (m *Membership) AwaitStandby(ctx context.Context) bool {
	for ctx.Err() == nil {
		rewritten := *m.rewritten.Load()
		if m.IsStandby() {
			return true
		}
		wake.Wait(ctx, rewritten, nil)
	}
	return false
}

// DataLevel returns the level in member.json.
func (m *Membership) DataLevel() level.Level { return m.onDisk.Load().Level }

// CheckData is the check for /readyz that fails while this member is being rebuilt.
func (m *Membership) CheckData(context.Context) error {
	if why := m.onDisk.Load().Rebuilding; why != "" {
		return fmt.Errorf("this member's data was damaged and is being rebuilt from the other members: %s", why)
	}
	return nil
}

// Enter joins the Raft group unless this member already votes, or is a standby in it. It calls ready when the
// member has the current state, and then blocks until ctx ends.
func (m *Membership) Enter(ctx context.Context, ready func()) error {
	retry := backoff.Backoff{First: 100 * time.Millisecond, Last: 5 * time.Second}
	for !m.votes() && !m.standsBy() {
		err := m.requestAdmission(ctx)
		if err == nil {
			break
		}
		if cluster.Removed(err) {
			return removed(err)
		}
		if err := m.cfg.Extend(time.Minute, "waiting to be admitted to the cluster: "+err.Error()); err != nil {
			m.cfg.Log.Warn("sd_notify failed", "err", err)
		}
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		m.cfg.Log.Warn("request admission to the cluster failed; retrying", "err", err)
	}
	if err := awaitQuorum(ctx, m.cfg.Replica, startupTimeout); err != nil && ctx.Err() == nil {
		m.cfg.Log.Warn("serving without a majority of the members", "err", err)
	}
	ready()
	<-ctx.Done()
	return nil
}

// votes reports whether this member has a vote, according to its own replica.
func (m *Membership) votes() bool {
	return slices.ContainsFunc(m.cfg.Replica.Members(), func(r raftstore.Member) bool {
		return r.ID == m.cfg.Member.ID && r.Voter
	})
}

// standsBy reports whether this member has entered as a standby, and has no vote. It needs no leader.
func (m *Membership) standsBy() bool {
	own := m.onDisk.Load()
	return own.Standby && own.Entered && !m.votes()
}

// confirmStandby reports whether the cluster lists this member as a standby. If the cluster cannot be asked now, it
// returns standsBy.
func (m *Membership) confirmStandby(ctx context.Context) bool {
	if !m.hasLeader() {
		return m.standsBy()
	}
	ctx, cancel := context.WithTimeout(ctx, saveInterval)
	defer cancel()
	snap, err := m.cfg.Replica.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return m.standsBy()
	}
	return cluster.IsStandby(snap, m.cfg.Replica.Members(), m.cfg.Member.ID)
}

// hasLeader reports whether the replica knows a leader.
func (m *Membership) hasLeader() bool {
	now, _ := m.cfg.Replica.Leadership()
	return now.ID != ""
}

// requestAdmission asks the known members to add this member to the cluster.
func (m *Membership) requestAdmission(ctx context.Context) error {
	all := errors.New("no member responded")
	for _, address := range m.cfg.Member.Others(m.cfg.Address) {
		err := m.requestAdmissionAt(ctx, address, admissionTimeout)
		if err == nil {
			return nil
		}
		all = errors.Join(all, fmt.Errorf("ask %s to admit this member: %w", address, err))
	}
	return all
}

func (m *Membership) requestAdmissionAt(ctx context.Context, address string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r := &internalv1.EnterRequest{Address: m.cfg.Address, Level: uint32(level.Newest)}
	if m.cfg.Member.Rebuilding != "" {
		r.MemberId = m.cfg.Member.ID
	}
	return m.cfg.Enter(ctx, address, r)
}

// Maintain updates member.json, from which a member recovers after losing its Raft data. The file holds the
// other members' addresses, the cluster's level, and whether this member has ever been admitted. Once a
// rebuilt member votes again, Maintain deletes the damaged directory. It returns an error only if the member
// was removed from the cluster.
//
// A running member learns of its removal from the replicated state. A member that was down during its
// removal receives no more log entries, and its own state still lists it as a member. So a member that finds
// no leader asks its peers.
func (m *Membership) Maintain(ctx context.Context) error {
	tick := time.NewTicker(saveInterval)
	defer tick.Stop()
	lastLeader := time.Now()
	for {
		if err := m.saveLevel(); err != nil {
			m.cfg.Log.Warn("record the cluster's level in the data directory failed",
				"level", m.cfg.Replica.Level(), "err", err)
		}
		if err := m.cfg.CheckOwnKey(); errors.Is(err, pki.ErrPinned) && m.onDisk.Load().Entered {
			return removed(err)
		}
		if m.hasLeader() {
			lastLeader = time.Now()
		}
		if time.Since(lastLeader) >= leaderlessTimeout {
			if err := m.checkRemoved(ctx); err != nil {
				return removed(err)
			}
		}
		if err := m.savePeers(ctx); err != nil {
			m.cfg.Log.Warn("update member.json failed", "err", err)
		}
		if !wake.Wait(ctx, nil, tick.C) {
			return nil
		}
	}
}

// checkRemoved asks the other members to admit this member, and returns an error if
// the response is that this member was removed. Other responses are ignored.
func (m *Membership) checkRemoved(ctx context.Context) error {
	for _, address := range m.onDisk.Load().Except(m.cfg.Address) {
		if err := m.requestAdmissionAt(ctx, address, checkRemovedTimeout); cluster.Removed(err) {
			return err
		}
	}
	return nil
}

// removed adds instructions for the administrator to the error.
func removed(err error) error {
	return fmt.Errorf("%w; to use this machine again, run `controld leave` and join again", err)
}

// saveLevel records a raised level, so that no older version opens the data from now on.
func (m *Membership) saveLevel() error {
	next := *m.onDisk.Load()
	current := m.cfg.Replica.Level()
	if current <= next.Level {
		return nil
	}
	next.Level = current
	return m.save(next)
}

// savePeers records that this member votes or is a standby, with the addresses and keys of all members.
func (m *Membership) savePeers(ctx context.Context) error {
	votes := m.votes()
	if !votes && !m.confirmStandby(ctx) {
		return nil // the addresses may not include this member's address yet
	}
	old := *m.onDisk.Load()
	next := old
	next.Entered = true
	next.Rebuilding = ""
	next.Standby = !votes
	next.Members = m.addressesExcept("")
	next.Peers = nil
	if next.Standby {
		next.Peers = m.addressesExcept(old.ID)
	}
	next.Keys = m.keysOr(ctx, old.Keys)
	samePeers := slices.Equal(next.Members, old.Members) && slices.Equal(next.Keys, old.Keys) &&
		slices.Equal(next.Peers, old.Peers) && next.Standby == old.Standby
	upToDate := samePeers && old.Entered && old.Rebuilding == ""
	if upToDate || len(next.Members) == 0 { // an empty list would erase the addresses from which a lost replica is rebuilt
		return nil
	}
	if old.Rebuilding != "" {
		// Before the save: after a failure, member.json still asks for both steps.
		if err := m.recordRebuilt(ctx, old); err != nil {
			return err
		}
		if err := next.RemoveFormer(m.cfg.DataDir); err != nil {
			return err
		}
	}
	return m.save(next)
}

func (m *Membership) save(next member.Member) error {
	if err := next.Rewrite(m.cfg.DataDir); err != nil {
		return err
	}
	m.onDisk.Store(&next)
	close(*m.rewritten.Swap(new(make(chan struct{}))))
	return nil
}

// addressesExcept returns the sorted gRPC addresses of all members but the member with an ID.
func (m *Membership) addressesExcept(id string) []string {
	var addresses []string
	for _, r := range m.cfg.Replica.Members() {
		if r.ID != id {
			addresses = append(addresses, r.Address)
		}
	}
	slices.Sort(addresses)
	return addresses
}

// keysOr returns the members' keys, or old if the cluster cannot be asked now.
func (m *Membership) keysOr(ctx context.Context, old []string) []string {
	if !m.hasLeader() {
		return old
	}
	ctx, cancel := context.WithTimeout(ctx, saveInterval)
	defer cancel()
	keys, err := m.cfg.MemberKeys(ctx)
	if err != nil {
		return old
	}
	return keys
}

func (m *Membership) recordRebuilt(ctx context.Context, old member.Member) error {
	m.cfg.Log.Info("this member was rebuilt and votes again", "member", old.ID, "damage", old.Rebuilding)
	const format = "member %s had lost its data and was rebuilt from the other members as member %s: %s"
	return m.cfg.Warn(ctx, "MemberRebuilt", fmt.Sprintf(format, old.Name, old.ID, old.Rebuilding))
}
