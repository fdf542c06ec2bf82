package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// quorumTimeout is how long a health check may wait for a quorum.
	quorumTimeout = 2 * time.Second
	// startupTimeout is how long the startup waits until this member has the current
	// state. After that, the daemon reports readiness to the service manager even without
	// a quorum, because the other members may be waiting to be started.
	startupTimeout = 10 * time.Second
)

// parts returns the parts of the daemon in the order in which they start. They
// stop in reverse order.
func (d *controld) parts() []daemon.Part {
	parts := []daemon.Part{
		{Name: "gRPC", Run: d.serveGRPC},
		{Name: "raft", Run: d.runRaft, Grace: 15 * time.Second},
		daemon.Ready("custom resources", func(ctx context.Context) error { return d.definitions.Run(ctx, d.log) }),
		{Name: "HTTPS", Run: d.serveHTTPS, Grace: 15 * time.Second},
		{Name: "membership", Run: d.enter},
		daemon.Ready("certificate", d.renewCertificate),
		daemon.Ready("pinned keys", d.recheck),
		daemon.Ready("users", d.followUsers),
		daemon.Ready("CA", d.followCA),
		daemon.Ready("administrator's kubeconfig", d.maintainAdmin),
		daemon.Ready("member.json", d.maintainMember),
		daemon.Ready("relay of heartbeats", d.relay),
		daemon.Ready("events of the disk", d.recordDiskEvents),
		daemon.Ready("aggregated APIs", d.aggregated.Run),
		daemon.Ready("API address", d.followAPIAddress),
		daemon.Ready("manifests", d.applyManifests),
		daemon.Ready("survey of members", d.status.Run),
		daemon.WhileLeading("controllers", d.log, d.leading, d.leaderParts),
		d.notify.Watchdog(d.log, d.raft.Ping),
	}
	if d.cfg.AdvertiseAddress == "" {
		parts = append(parts, daemon.Ready("address", func(ctx context.Context) error {
			return daemon.StayAt(ctx, d.own, d.cfg.advertise)
		}))
	}
	if d.providers != nil {
		parts = append(parts, daemon.Ready("OpenID providers", d.providers.Run))
	}
	if d.cfg.DebugSocket != "" {
		parts = append(parts, daemon.Debug(d.cfg.DebugSocket, nil))
	}
	return parts
}

// runRaft returns when the replica fails. When ctx ends, it closes the replica.
func (d *controld) runRaft(ctx context.Context, ready func()) error {
	ready()
	var err error
	select {
	case <-ctx.Done():
	case <-d.raft.Failed():
		err = d.raft.Err()
	}
	return errors.Join(err, d.closeRaft(ctx))
}

func (d *controld) closeRaft(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), daemon.Grace)
	defer cancel()
	return d.raft.Close(ctx)
}

func (d *controld) serveHTTPS(ctx context.Context, ready func()) error {
	ready()
	defer d.webhooks.Close()
	return errors.Join(d.kubeapi.Run(ctx, d.http, d.keys.ServerConfig()), d.audit.Close())
}

// alive is the check for /livez.
func (d *controld) alive(context.Context) error { return d.raft.Err() }

// current is the check for /readyz: it succeeds if this member has the current
// state.
func (d *controld) current(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	_, err := d.raft.Snapshot(ctx, store.At{Level: store.Linearizable})
	return err
}

// enter joins the Raft group unless this member already votes. It calls ready
// when the member has the current state.
func (d *controld) enter(ctx context.Context, ready func()) error {
	retry := backoff.Backoff{First: 100 * time.Millisecond, Last: 5 * time.Second}
	for !d.votes() {
		err := d.requestAdmission(ctx)
		if err == nil {
			break
		} else if cluster.Removed(err) {
			return d.removed(err)
		}
		if err := d.notify.Extend(time.Minute, "waiting to be admitted to the cluster: "+err.Error()); err != nil {
			d.log.Warn("sd_notify failed", "err", err)
		}
		if retry.Wait(ctx) != nil {
			return nil
		}
		d.log.Warn("request admission to the cluster failed; retrying", "err", err)
	}
	within, cancel := context.WithTimeout(ctx, startupTimeout)
	_, err := d.raft.Snapshot(within, store.At{Level: store.Linearizable})
	cancel()
	if err != nil && ctx.Err() == nil {
		d.log.Warn("serving without a majority of the members", "err", err)
	}
	ready()
	<-ctx.Done()
	return nil
}

// votes reports whether this member has a vote, according to its own replica.
func (d *controld) votes() bool {
	for _, m := range d.raft.Members() {
		if m.ID == d.member.ID {
			return m.Voter
		}
	}
	return false
}

// leading reports the leadership to daemon.WhileLeading.
func (d *controld) leading() (uint64, bool, <-chan struct{}) {
	now, changed := d.raft.Leadership()
	return now.Term, now.Ready, changed
}

// renewCertificate renews this member's certificate before it expires, and
// immediately if it does not cover the current names and addresses.
func (d *controld) renewCertificate(ctx context.Context) error {
	failed := func(err error) { d.log.Warn("renew certificate failed", "err", err) }
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	for !certified(d.keys, d.wanted.names, d.wanted.addrs, d.member.Settings) {
		cert, err := d.renew(ctx)
		if err == nil {
			if err = d.keys.Replace(cert); err == nil {
				d.log.Info("certificate renewed for changed names or addresses")
				break
			}
		}
		if retry.Wait(ctx) != nil {
			return nil
		}
		failed(fmt.Errorf("renew certificate: %w", err))
	}
	return d.keys.RenewCertificate(ctx, d.renew, failed)
}

// recheck closes the connections of members and nodes as soon as their keys are
// no longer accepted.
func (d *controld) recheck(ctx context.Context) error {
	return d.cluster.FollowIdentities(ctx, d.users.Recheck)
}

// followCA adopts the cluster's current CA, and closes the connections of users
// whose certificates are from another CA.
func (d *controld) followCA(ctx context.Context) error {
	return d.cluster.FollowCA(ctx, func(cas []byte) error {
		err := d.keys.Adopt(cas)
		if err != nil {
			d.log.Warn("adopt the cluster's CA failed; retrying", "err", err)
		}
		d.users.Recheck()
		d.adminChanged.Send()
		return err
	})
}

// renew obtains a certificate from the cluster's CA, which every member can use.
func (d *controld) renew(ctx context.Context) ([]byte, error) {
	address, err := d.apiAddress(ctx)
	if err != nil {
		return nil, err
	}
	addrs := d.wanted.addrs
	if address.IsValid() {
		addrs = append(slices.Clip(addrs), address)
	}
	csr, err := d.keys.CSR(d.wanted.names, addrs)
	if err != nil {
		return nil, err
	}
	cert, _, err := d.cluster.RenewFor(ctx, d.keys.Self(), csr)
	return cert, err
}
