package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// Pins checks the keys of members and nodes against the cluster's pinned keys, for
// [pki.NewVerifier] and for connections to other members. It may be called before Use.
type Pins struct {
	replica atomic.Pointer[Replica]
	// before holds the keys of members that this replica knew when it last ran.
	before []string

	mu     sync.Mutex // guards the cached CAs below
	cas    *pki.CAs
	casRev uint64
}

// Replica is the state that Pins reads; *raftstore.Store implements it.
type Replica interface {
	store.Reader
	// CaughtUp reports whether the replica has had the latest state since its start. Until then, the state may still have keys
	// and CAs that were revoked before the restart.
	CaughtUp() bool
}

// Use sets the state to read. Until it is called, no key is known to be pinned.
func (p *Pins) Use(r Replica) { p.replica.Store(&r) }

// Remember sets the keys of members that this replica knew when it last ran. A restarted replica
// applies its log only after a leader is elected, and the election may need a member that was
// offline while the CA was replaced. Call Remember before the Pins are used.
func (p *Pins) Remember(keys []string) { p.before = keys }

// Removed reports whether an error from another member says that this member was removed.
func Removed(answer error) bool {
	return errors.Is(answer, apierr.ErrUnauthorized) && errors.Is(answer, pki.ErrRemoved)
}

// pinWait is how long a call waits for this replica to catch up if the caller's key is
// unknown here: the caller may have joined after the last entry applied here.
const pinWait = 2 * time.Second

// Check returns nil if the cluster has pinned the peer's key, an error that wraps
// [pki.ErrPinned] if it has not, and another error if that cannot be determined now.
func (p *Pins) Check(peer pki.Peer) error {
	known, err := p.check(context.Background(), peer, store.At{Level: store.Any})
	if known || err != nil {
		return err
	}
	// The hook in pki passes no context, so the wait has its own time limit.
	ctx, cancel := context.WithTimeout(context.Background(), pinWait)
	defer cancel()
	known, err = p.check(ctx, peer, store.At{Level: store.Linearizable})
	if err != nil || known {
		return err
	}
	return fmt.Errorf("%w: the cluster has no %s %q with this key; join again", pki.ErrPinned, peer.Role, peer.Name)
}

// CheckRaft is Check for Raft connections and for all connections that this member opens to others.
// It accepts a member whose key this replica does not know: the CA signs only for keys that are
// already pinned, so this replica must be behind, and that member may be its only source of the
// missing entries. A removed or replaced member is rejected, because its key is marked as removed.
func (p *Pins) CheckRaft(peer pki.Peer) error {
	if peer.Role != pki.Member {
		return p.Check(peer)
	}
	known, err := p.check(context.Background(), peer, store.At{Level: store.Any})
	if known {
		return err
	}
	if err != nil && !errors.Is(err, errNoState) { // a replica without any state is merely behind
		return err
	}
	if peer.Former && !slices.Contains(p.before, peer.Key) { // the key of a replaced CA may be compromised
		return fmt.Errorf("%w: member %q is unknown, and its certificate was signed by a CA that has been replaced",
			pki.ErrPinned, peer.Name)
	}
	return nil
}

// Follow makes a verifier use the CAs in the state. The verifier keeps its initial CAs until the state is available, and while a
// replica that has not caught up has another CA. With fresh, it first tries to read the latest state, for a member that was offline
// during a rotation.
func (p *Pins) Follow(v *pki.Verifier) {
	initial := v.CAs
	v.CAs = func(fresh bool) *pki.CAs {
		adopted := initial(fresh)
		r := p.replica.Load()
		if r == nil {
			return adopted
		}
		if fresh {
			ctx, cancel := context.WithTimeout(context.Background(), pinWait)
			defer cancel()
			_, _ = (*r).Snapshot(ctx, store.At{Level: store.Linearizable}) // administrators need the status also without a majority
		}
		outdated := !(*r).CaughtUp() // before the read, during which the replica may catch up
		stored := p.storedCAs(*r)
		switch {
		case stored == nil:
			return adopted
		case outdated && !stored.Certificate().Equal(adopted.Certificate()):
			return adopted
		}
		return stored
	}
}

// storedCAs returns the CAs in the local state, or nil.
func (p *Pins) storedCAs(r store.Reader) *pki.CAs {
	snap, err := r.Snapshot(context.Background(), store.At{Level: store.Any})
	if err != nil {
		return nil // the replica is closing
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if raw, ok := snap.Raw().Get(authorityKey()); !ok || raw.Revision == p.casRev {
		return p.cas
	}
	v, revision, err := record.Read[authority](snap, authorityKey())
	if err != nil {
		return p.cas // the record is sealed, and this member does not have the key yet
	}
	cas, err := pki.ParseCAs(v.Certificate)
	if err == nil && v.Next != nil {
		var next *pki.CAs
		if next, err = pki.ParseCAs(v.Next.Certificate); err == nil {
			cas = cas.WithNext(next.Certificate())
		}
	}
	if err == nil {
		p.cas = cas
		p.casRev = revision
	}
	return p.cas
}

// errNoState is returned for checks made before the state is available.
var errNoState = apierr.Unavailable("this member has not read the cluster's state yet")

// check reports whether the state has pinned the peer's key. It returns an error if the
// key was removed, or if the state cannot be read.
func (p *Pins) check(ctx context.Context, peer pki.Peer, at store.At) (bool, error) {
	r := p.replica.Load()
	if r == nil {
		return false, errNoState
	}
	outdated := at.Level == store.Any && !(*r).CaughtUp() // before the read, during which the replica may catch up
	snap, err := (*r).Snapshot(ctx, at)
	if err != nil {
		return false, fmt.Errorf("the pinned key cannot be looked up now: %w", err)
	}
	if _, gone := snap.Get(removedKey(peer.Key)); gone {
		return false, pki.ErrRemoved
	}
	if outdated && !slices.Contains(p.before, peer.Key) { // members survey each other for the status, also without a leader
		return false, nil
	}
	id, revision, err := record.Read[identity](snap, identityKey(peer.Role, peer.Name))
	if err != nil {
		return false, fmt.Errorf("%w: %w", pki.ErrPinned, err)
	}
	// Another key under this name is no error: the peer may have joined again, in an entry that
	// this replica has not applied yet.
	return revision != 0 && id.Key == peer.Key, nil
}
