package raftnet

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Normally a member whose address has changed reports the new address to the leader, which corrects
// the configuration. If most members get new addresses at once, they cannot elect a leader, because
// the configuration lists only outdated addresses. So a replica without a leader tries the
// addresses that Config.Find returns and the addresses that the members reported in their pings. A
// leader searches for members that do not answer, and a follower searches from time to time. An
// address is used only after the member has proved its identity there, and only until the member's
// listed address changes.

const (
	// findFirst is how long a member must be unreachable before this replica tries other addresses.
	// The delay doubles with each attempt, up to findLast.
	findFirst = 2 * time.Second
	findLast  = 30 * time.Second
	// PingTimeout is the time limit for looking up a member's addresses, and for its answer.
	PingTimeout = 5 * time.Second
	// maxFound limits the addresses that are tried for a member at once.
	maxFound = 16
)

// CheckMove returns an error if a member still answers at its listed address while a controld at
// another address claims to be the same member.
func (t *Transport) CheckMove(ctx context.Context, id, listed, claimed string) error {
	if !t.stays(ctx, id, listed, claimed) {
		return nil
	}
	return apierr.New(apierr.ErrConflict, "member %s is running at %s, but another process also claims to be %s, at %s: %s",
		id, listed, id, claimed, twice)
}

func (t *Transport) stays(ctx context.Context, id, listed, claimed string) bool {
	if id == t.cfg.ID {
		return claimed != t.cfg.Address
	}
	named, err := t.peers.ping(ctx, id, listed)
	return err == nil && named != claimed
}

// FindMembers looks for missing members until ctx ends.
func (t *Transport) FindMembers(ctx context.Context) { t.finder.run(ctx) }

// finder finds members that are not reached at their listed addresses.
type finder struct {
	t       *Transport
	claimed wake.Signal // signals a new claim

	mu     sync.Mutex
	claims map[string]string // by member, the address that it reported last

	checked time.Time // when this replica last looked for members although there was a leader
}

// claim records the address that a member has reported in a ping.
func (f *finder) claim(id, address string) {
	if !slices.ContainsFunc(f.t.servers(), func(m raft.Server) bool { return string(m.ID) == id }) {
		return // it was removed, or has yet to be added
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.claims[id] == address {
		return
	}
	f.claims[id] = address
	f.claimed.Send()
}

func (f *finder) run(ctx context.Context) {
	retry := backoff.Backoff{First: findFirst, Last: findLast}
	timer := time.NewTimer(retry.Next())
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-f.claimed:
			retry.Reset()
		case <-ctx.Done():
			return
		}
		if missing := f.missing(); len(missing) == 0 {
			retry.Reset()
		} else {
			f.findAll(ctx, missing)
		}
		timer.Reset(retry.Next())
	}
}

// missing returns the members to look for. Without a leader, these are all other members; on the
// leader, the members that do not answer. A follower checks occasionally, because it may be the
// only member that can resolve a new address.
func (f *finder) missing() (missing []raft.Server) {
	r := f.t.replica.Raft()
	_, leader := r.LeaderWithID()
	leads := r.State() == raft.Leader
	if leader != "" && !leads {
		if time.Since(f.checked) < f.t.cfg.FindInterval {
			return nil
		}
		f.checked = time.Now()
	}
	for _, m := range f.t.servers() {
		switch id := string(m.ID); {
		case id == f.t.cfg.ID:
		case leads && !f.t.IsAway(id): // it answers this leader's heartbeats
		case !leads && m.ID == leader: // this follower hears from it
		default:
			missing = append(missing, m)
		}
	}
	return missing
}

func (f *finder) findAll(ctx context.Context, missing []raft.Server) {
	var wg sync.WaitGroup
	for _, m := range missing {
		wg.Go(func() { f.find(ctx, string(m.ID), string(m.Address)) })
	}
	wg.Wait()
}

// find pings a member at all addresses at which it may be. The listed address has precedence, so
// that a copy of the member's data directory, started elsewhere, does not replace the member.
func (f *finder) find(ctx context.Context, id, listed string) {
	addresses := f.addresses(ctx, id, listed)
	answers := make([]error, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() { _, answers[i] = f.t.peers.ping(ctx, id, address) })
	}
	wg.Wait()
	i := slices.Index(answers, nil)
	if i < 0 {
		if _, leader := f.t.replica.Raft().LeaderWithID(); leader == "" { // otherwise the cluster works without it
			f.t.cfg.Logger.Warn("member not found", "member", id, "tried", addresses, "err", errors.Join(answers...))
		}
		return
	}
	if addresses[i] != listed {
		f.t.cfg.Logger.Info("member found at a new address", "member", id, "listed", listed, "address", addresses[i])
	}
	f.t.peers.foundAt(id, listed, addresses[i])
}

// addresses returns the addresses at which a member may be, beginning with the listed address and
// omitting this replica's address.
func (f *finder) addresses(ctx context.Context, id, listed string) []string {
	all := []string{listed}
	f.mu.Lock()
	if claim := f.claims[id]; claim != "" {
		all = append(all, claim)
	}
	f.mu.Unlock()
	if f.t.cfg.Find != nil {
		ctx, cancel := context.WithTimeout(ctx, PingTimeout)
		defer cancel()
		all = append(all, f.t.cfg.Find(ctx, id, listed)...)
	}
	var out []string
	for _, a := range all {
		if a != f.t.cfg.Address && !slices.Contains(out, a) && len(out) < maxFound {
			out = append(out, a)
		}
	}
	return out
}
