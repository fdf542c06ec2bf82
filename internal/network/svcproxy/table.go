package svcproxy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// table has the service rules of one address family.
type table struct {
	family nft.Family
	rules  ruleset
	conns  connections
	// state reflects the last commit of this process. It is nil before the first commit and after a
	// failed one; the next Apply then recreates the table.
	state   *state
	pending stale
	refused nft.Refused[id]
	removed bool // the kernel does not have the table
}

// apply sets the rules, or removes the table if the cluster does not use its family.
func (t *table) apply(ctx context.Context, cfg Config, h host) error {
	if len(t.family.Prefixes(cfg.ServiceCIDRs)) == 0 {
		return t.remove(ctx)
	}
	t.removed = false
	if err := t.commitAccepted(ctx, newInput(t.family, cfg, h)); err != nil {
		return fmt.Errorf("commit service rules: %w", err)
	}
	return t.clear(ctx)
}

func (t *table) remove(ctx context.Context) error {
	if t.removed {
		return nil
	}
	t.state = nil
	if err := t.rules.Commit(ctx, nft.Changes{Family: t.family, Table: tableName, Remove: true}); err != nil {
		return fmt.Errorf("remove service rules: %w", err)
	}
	t.removed = true
	return nil
}

func (t *table) commit(ctx context.Context, next *input) error {
	if t.state != nil {
		ok, err := t.rules.Intact(ctx, t.family, tableName)
		if err != nil {
			return err
		}
		if !ok || !sameFrame(&t.state.Config, &next.Config) {
			t.state = nil
		}
	}
	s := t.state
	fresh := t.state == nil
	if fresh {
		empty := *next
		empty.Services = Services{}
		empty.pods = Services{}
		s = newState(&empty)
	}
	before := s.input
	changes, left := s.advance(next)
	if !slices.Equal(before.ServiceCIDRs, next.ServiceCIDRs) { // a new table would forget the session affinities
		changes.SetRules = nft.Diff(frame(before), frame(next)).SetRules
	}
	if fresh {
		base := nft.Diff(nil, frame(next))
		changes.Replace = true
		left = newStale()
		left.all = true
		changes.AddSets = append(base.AddSets, changes.AddSets...)
		changes.AddChains = append(base.AddChains, changes.AddChains...)
		presize(&changes)
	}
	if err := t.rules.Commit(ctx, changes); err != nil {
		t.state = nil                              // the state was advanced, but the kernel's rules were not
		if !fresh && errors.Is(err, unix.ENFILE) { // a map has outgrown its size
			return t.commit(ctx, next)
		}
		return err
	}
	t.state = s
	t.pending.merge(left)
	return nil
}

// A map that starts with at least largeMap elements has room for headroom times as many.
const largeMap, headroom = 4096, 4

// presize gives the large maps of a new table a fixed size. Without a size, the kernel starts with a small hash table
// and resizes it again and again, which takes longer than everything else. The size is also a limit.
func presize(c *nft.Changes) {
	for _, e := range c.AddElements {
		for i := range c.AddSets {
			if s := &c.AddSets[i]; s.Name == e.Set.Name && len(e.List) >= largeMap {
				s.Size = uint32(headroom * len(e.List))
			}
		}
	}
}

// clear removes stale connections and session affinities from the kernel.
func (t *table) clear(ctx context.Context) error {
	if t.pending.all || len(t.pending.gone)+len(t.pending.opened)+len(t.pending.guarded) > 0 {
		drops := t.pending.drops
		if t.pending.all {
			drops = t.state.misdirected()
		}
		if err := t.conns.ForgetConnections(drops); err != nil {
			return fmt.Errorf("clear UDP connections of former endpoints: %w", err)
		}
		t.pending.all = false
		clear(t.pending.gone)
		clear(t.pending.opened)
		clear(t.pending.guarded)
	}
	if len(t.pending.sticky) > 0 {
		set := fixedSet(t.family, setAffinity)
		if err := t.rules.DropElements(ctx, t.family, tableName, &set, t.pending.forgets); err != nil {
			return fmt.Errorf("clear session affinity to former endpoints: %w", err)
		}
		clear(t.pending.sticky)
	}
	return nil
}
