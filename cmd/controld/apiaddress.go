package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network/vip"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// readinessInterval is the time between two checks whether this member may hold the API's address.
const readinessInterval = time.Second

// apiAddress returns the setting api-address according to this replica. The address is invalid if it is not set.
func (d *controld) apiAddress(ctx context.Context) (netip.Addr, error) {
	snap, err := d.raft.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return netip.Addr{}, err
	}
	return settings.Read(snap).APIAddress, nil
}

// followAPIAddress competes for the address in the setting api-address, while there is such a setting.
func (d *controld) followAPIAddress(ctx context.Context) error {
	var address netip.Addr
	stop := func() {}
	defer func() { stop() }()
	filter := store.Filter{Resource: settings.Key.Resource, Namespace: settings.Key.Namespace, Name: settings.Key.Name}
	return d.cluster.Follow(ctx, filter, func() error {
		next, err := d.apiAddress(ctx)
		if err != nil || next == address {
			return err
		}
		d.adminChanged.Send()
		if address.IsValid() {
			wake.Sleep(ctx, time.Second) // the client that changed the setting may await its answer from the former address
		}
		stop()
		if address = next; next.IsValid() {
			var group sync.WaitGroup
			ctx, cancel := context.WithCancel(ctx)
			stop = func() { cancel(); group.Wait() }
			var ready atomic.Bool
			group.Go(func() { d.checkReadiness(ctx, &ready) })
			group.Go(func() { d.holdAPIAddress(ctx, next, ready.Load) })
		}
		return nil
	})
}

// checkReadiness records whether this member has the current state. A member with a full disk counts as ready as long as
// it can answer, since deleting objects is the remedy.
func (d *controld) checkReadiness(ctx context.Context, ready *atomic.Bool) {
	for ctx.Err() == nil {
		within, cancel := context.WithTimeout(ctx, quorumTimeout) // long enough for an election
		_, err := d.raft.Snapshot(within, store.At{Level: store.Linearizable})
		cancel()
		ready.Store(err == nil)
		wake.Sleep(ctx, readinessInterval)
	}
}

// holdAPIAddress competes for the address until ctx ends. It reports problems as Events, and retries.
func (d *controld) holdAPIAddress(ctx context.Context, address netip.Addr, ready func() bool) {
	retry := backoff.Backoff{First: time.Second, Last: 30 * time.Second}
	for reported := ""; ; {
		err := d.certifyAddress(ctx, address)
		if err == nil {
			rank := slices.IndexFunc(d.raft.Members(), func(m raftstore.Member) bool { return m.ID == d.member.ID })
			err = vip.Hold(ctx, vip.Config{Own: d.own, IP: address, Rank: max(rank, 0), Ready: ready, Log: d.log})
		}
		if ctx.Err() != nil {
			return
		}
		if err.Error() != reported {
			reported = err.Error()
			d.log.Warn("hold the API's address failed; retrying", "err", err)
			d.event(corev1.EventTypeWarning, "APIAddressFailed", "setting api-address: "+reported)
		}
		if retry.Wait(ctx) != nil {
			return
		}
	}
}

// certifyAddress renews this member's certificate unless it covers the address.
func (d *controld) certifyAddress(ctx context.Context, address netip.Addr) error {
	if d.keys.Leaf().VerifyHostname(address.String()) == nil {
		return nil
	}
	cert, err := d.renew(ctx)
	if err == nil {
		err = d.keys.Replace(cert)
	}
	if err != nil {
		return fmt.Errorf("renew certificate: %w", err)
	}
	return nil
}
