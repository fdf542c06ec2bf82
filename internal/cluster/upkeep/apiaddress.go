package upkeep

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// readinessInterval is the time between two checks whether this member may hold the API's address.
	readinessInterval = time.Second
	// quorumTimeout is how long such a check may wait for a quorum. It is long enough for an election.
	quorumTimeout = 2 * time.Second
)

// CheckQuorum returns an error unless the member has the current state.
func CheckQuorum(ctx context.Context, state store.Reader) error {
	return awaitQuorum(ctx, state, quorumTimeout)
}

func awaitQuorum(ctx context.Context, state store.Reader, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := state.Snapshot(ctx, store.At{Level: store.Linearizable})
	return err
}

// readAPIAddress returns the setting api-address according to this replica. The address is invalid if it is
// not set.
func readAPIAddress(ctx context.Context, state store.Reader) (netip.Addr, error) {
	snap, err := state.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return netip.Addr{}, err
	}
	return settings.Read(snap).APIAddress, nil
}

// APIAddress competes with the other members for the address in the setting api-address.
type APIAddress struct {
	State store.Reader
	// Follow is cluster.Server.Follow.
	Follow func(ctx context.Context, f store.Filter, changed func() error) error
	// Certify makes the member's certificate cover the address.
	Certify func(context.Context, netip.Addr) error
	// Hold competes for the address while ready reports true. It returns when it fails or ctx ends.
	Hold func(ctx context.Context, address netip.Addr, ready func() bool) error
	// Changed is called when the setting has changed.
	Changed func()
	// Event records an Event about this member.
	Event func(kind, reason, message string)
	Log   *slog.Logger
}

// Run follows the setting until ctx ends.
func (a *APIAddress) Run(ctx context.Context) error {
	var current netip.Addr
	stop := func() {}
	defer func() { stop() }()
	key := settings.Key
	filter := store.Filter{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}
	return a.Follow(ctx, filter, func() error {
		next, err := readAPIAddress(ctx, a.State)
		if err != nil || next == current {
			return err
		}
		a.Changed()
		if current.IsValid() {
			// The client that changed the setting may await its answer from the former address.
			wake.Sleep(ctx, time.Second)
		}
		stop()
		current = next
		if current.IsValid() {
			stop = a.compete(ctx, current)
		}
		return nil
	})
}

// compete competes for the address in the background, until stop is called.
func (a *APIAddress) compete(ctx context.Context, address netip.Addr) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var ready atomic.Bool
	var group sync.WaitGroup
	group.Go(func() { a.checkReadiness(ctx, &ready) })
	group.Go(func() { a.hold(ctx, address, ready.Load) })
	return func() {
		cancel()
		group.Wait()
	}
}

// checkReadiness records whether this member has the current state. A member with a full disk counts as
// ready as long as it can answer, since deleting objects is the remedy.
func (a *APIAddress) checkReadiness(ctx context.Context, ready *atomic.Bool) {
	for ctx.Err() == nil {
		ready.Store(CheckQuorum(ctx, a.State) == nil)
		wake.Sleep(ctx, readinessInterval)
	}
}

// hold competes for the address until ctx ends. It reports each new problem as an Event, and retries.
func (a *APIAddress) hold(ctx context.Context, address netip.Addr, ready func() bool) {
	retry := backoff.Backoff{First: time.Second, Last: 30 * time.Second}
	reported := ""
	for {
		err := a.Certify(ctx, address)
		if err == nil {
			err = a.Hold(ctx, address, ready)
		}
		if ctx.Err() != nil {
			return
		}
		if message := "setting api-address: " + err.Error(); message != reported {
			reported = message
			a.Log.Warn("hold the API's address failed; retrying", "err", err)
			a.Event(corev1.EventTypeWarning, "APIAddressFailed", message)
		}
		if retry.Wait(ctx) != nil {
			return
		}
	}
}
