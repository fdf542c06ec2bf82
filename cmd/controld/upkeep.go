package main

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/cluster/upkeep"
	"github.com/wherry-project/wherry/internal/network/vip"
	"github.com/wherry-project/wherry/internal/pki/revoked"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// openUpkeep creates the parts with which this member maintains itself.
func (d *controld) openUpkeep() {
	d.membership = upkeep.NewMembership(upkeep.MembershipConfig{
		DataDir:     d.cfg.DataDir,
		Member:      d.member,
		Address:     d.address,
		Replica:     d.raft,
		MemberKeys:  d.cluster.MemberKeys,
		CheckOwnKey: func() error { return d.pins.CheckRaft(d.keys.Self()) },
		Enter:       d.dial.Enter,
		Extend:      func(by time.Duration, status string) error { return d.notify.Extend(by, status) },
		Warn:        d.events.StoreWarning,
		Log:         d.log,
	})
	d.standby = &upkeep.Standby{
		DataDir: d.cfg.DataDir,
		State:   d.raft,
		Await:   d.membership.AwaitStandby,
		Pause:   func() { d.pause() },
		Log:     d.log,
	}
	d.voter = &upkeep.Voter{
		DataDir: d.cfg.DataDir,
		Member:  d.member,
		Replica: d.raft,
		Ask: func(ctx context.Context, address, key string) error {
			_, err := peers.Pinned(d.keys, key).Version(ctx, address)
			return err
		},
		Find:    d.finder().Find,
		Revoked: revoked.Beside(d.cfg.File),
		Log:     d.log,
	}
	names, addresses := d.cfg.CertificateNames(d.own)
	d.certificate = &upkeep.Certificate{
		Keys:      d.keys,
		Names:     names,
		Addresses: addresses,
		Settings:  d.member.Settings,
		State:     d.raft,
		Issue:     d.cluster.RenewFor,
		Log:       d.log,
	}
	d.kubeconfig = &upkeep.Kubeconfig{
		Admin:       d.cfg.Admin(d.own),
		Port:        d.cfg.HTTPSPort,
		State:       d.raft,
		Authorities: d.cluster.CAs().Authorities,
		Changed:     wake.New(),
		Log:         d.log,
	}
	d.apiAddress = &upkeep.APIAddress{
		State:   d.raft,
		Follow:  d.cluster.Follow,
		Certify: d.certificate.CoverAPIAddress,
		Hold:    d.holdAPIAddress,
		Changed: d.kubeconfig.Changed.Send,
		Event:   d.events.Record,
		Log:     d.log,
	}
}

// holdAPIAddress implements upkeep.APIAddress.Hold.
func (d *controld) holdAPIAddress(ctx context.Context, address netip.Addr, ready func() bool) error {
	rank := slices.IndexFunc(d.raft.Members(), func(m raftstore.Member) bool { return m.ID == d.member.ID })
	return vip.Hold(ctx, vip.Config{Own: d.own, IP: address, Rank: max(rank, 0), Ready: ready, Log: d.log})
}

// diskState implements cluster.Config.Disk.
func (d *controld) diskState() (unwritable, slow string) { return d.disk.State(d.raft.Writable()) }

// authenticationState implements cluster.Config.Authentication.
func (d *controld) authenticationState() (invalid bool, issuerFailure string) {
	if d.providers == nil {
		return false, ""
	}
	return d.providers.Invalid(), d.providers.Failure()
}
