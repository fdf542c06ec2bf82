package upkeep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki/revoked"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// askInterval is the interval at which a voter asks its standby.
	askInterval = 5 * time.Second
	// askTimeout limits one question, and so the delay of a voter's start while its standby is off.
	askTimeout = 5 * time.Second
	// replayTimeout is how long the only voter may take to apply its log at its start.
	replayTimeout = 2 * time.Minute
)

// Voter finds out whether this member's standby has taken the cluster over. The standby then refuses this member's key.
type Voter struct {
	DataDir string
	Member  member.Member
	Replica Replica
	// Ask calls the member at an address, if that member proves that it has the given key.
	Ask func(ctx context.Context, address, key string) error
	// Find returns further addresses at which a member may be.
	Find func(ctx context.Context, id, listed string) []string
	// Revoked is read by the node on this machine.
	Revoked revoked.File
	Log     *slog.Logger
}

// Run asks the standby once, calls ready, and then asks at intervals until ctx ends. After a takeover it returns an error
// that wraps member.ErrDeposed.
func (v *Voter) Run(ctx context.Context, ready func()) error {
	if v.alone() {
		// The standby's key is in the state. The only voter needs no other member to apply its log.
		if err := awaitQuorum(ctx, v.Replica, replayTimeout); err != nil && ctx.Err() == nil {
			v.Log.Warn("read the state before asking the standby failed", "err", err)
		}
	}
	for {
		if err := v.check(ctx); errors.Is(err, member.ErrDeposed) {
			return err
		} else if err != nil && ctx.Err() == nil {
			v.Log.Warn("ask the standby failed", "err", err)
		}
		ready()
		if !wake.Sleep(ctx, askInterval) {
			return nil
		}
	}
}

// alone reports whether this member is the only voter among several members.
func (v *Voter) alone() bool {
	members := v.Replica.Members()
	return len(members) > 1 && !slices.ContainsFunc(members, func(m raftstore.Member) bool { return m.Voter != (m.ID == v.Member.ID) })
}

// check deposes this member if a standby has taken over. A standby that does not answer is no error. A cluster with several
// voters asks too: the standby may have missed that a member was added.
func (v *Voter) check(ctx context.Context) error {
	members := v.Replica.Members()
	self := slices.IndexFunc(members, func(m raftstore.Member) bool { return m.ID == v.Member.ID && m.Voter })
	if self < 0 {
		return nil
	}
	snap, err := v.Replica.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	standbys, err := cluster.Standbys(snap, members)
	if err != nil {
		return err
	}
	for _, s := range standbys {
		if v.refuses(ctx, s) {
			return errors.Join(v.revokeNodes(snap, members, self), v.Member.Depose(v.DataDir))
		}
	}
	return nil
}

// refuses reports whether a standby says that this member was removed. If the standby does not answer at its listed address,
// refuses tries the addresses that its name has now.
func (v *Voter) refuses(ctx context.Context, s cluster.Standby) bool {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	listed, stop := context.WithTimeout(ctx, askTimeout*3/5)
	defer stop()
	if err := v.Ask(listed, s.Address, s.Key); err == nil || cluster.Removed(err) {
		return err != nil
	}
	var refused atomic.Bool
	var asking sync.WaitGroup
	for _, address := range v.Find(ctx, s.ID, s.Address) {
		asking.Go(func() {
			if cluster.Removed(v.Ask(ctx, address, s.Key)) {
				refused.Store(true)
			}
		})
	}
	asking.Wait()
	return refused.Load()
}

// revokeNodes tells the node on this machine that the takeover has revoked its key. With several voters, the standby may
// instead report an ordinary removal of this member, which leaves its node in the cluster.
func (v *Voter) revokeNodes(snap *store.Snapshot, members []raftstore.Member, self int) error {
	if !v.alone() {
		return nil
	}
	nodes, err := cluster.NodesBeside(snap, members[self])
	if err != nil || len(nodes) == 0 {
		return err
	}
	var keys []string
	for _, n := range nodes {
		keys = append(keys, n.Key)
	}
	if err := v.Revoked.Write(keys); err != nil {
		return fmt.Errorf("tell this machine's node: %w", err)
	}
	return nil
}
