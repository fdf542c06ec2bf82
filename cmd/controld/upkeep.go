package main

import (
	"context"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/cluster/upkeep"
	"github.com/wherry-project/wherry/internal/network/vip"
	"github.com/wherry-project/wherry/internal/pki"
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
		Warn:        d.recordWarning,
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
		Revoked: revoked.Beside(d.cfg.file),
		Log:     d.log,
	}
	names, addresses := d.cfg.wanted(d.own)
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
		Admin:       d.cfg.admin(d.own),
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
		Event:   d.event,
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

// recordDiskEvents runs the recorder of this member's Events, and feeds it the disk's reports.
func (d *controld) recordDiskEvents(ctx context.Context) error {
	reports := daemon.Ready("disk reports", func(ctx context.Context) error { return d.disk.Run(ctx, d.event) })
	return daemon.Run(ctx, d.log, func() {}, daemon.Ready("events", d.events.Run), reports)
}

// self returns this member's identity as a user.
func (d *controld) self() api.User {
	r := pki.MemberRequest(d.member.Name, nil, nil)
	return api.User{Name: r.User, Groups: r.Groups}
}

// memberEventSubject returns the object of the Events about members, which are not API objects.
func memberEventSubject() *corev1.Namespace {
	// Without a namespace, the Event would go to default. An error in a manifest may quote a Secret.
	meta := metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: metav1.NamespaceSystem}
	return &corev1.Namespace{ObjectMeta: meta}
}

// event records an Event about this member.
func (d *controld) event(kind, reason, message string) {
	d.events.Event(memberEventSubject(), kind, reason, "member "+d.member.Name+": "+message)
}

// recordWarning records a warning Event about a member, and returns when it is stored.
func (d *controld) recordWarning(ctx context.Context, reason, message string) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	e := events.New(d.api.As(d.self()), d.api.Codec().Catalog(), "controld", d.member.Name, d.log)
	go func() { done <- e.Run(ctx) }()
	e.Event(memberEventSubject(), corev1.EventTypeWarning, reason, message)
	cancel() // Run stores the recorded event before it returns
	return <-done
}
