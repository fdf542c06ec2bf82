package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
)

// rebuilt is the check for /readyz that fails while this member is being
// rebuilt.
func (d *controld) rebuilt(context.Context) error {
	if why := d.rebuilding.Load(); why != nil {
		return fmt.Errorf("this member's data was damaged and is being rebuilt from the other members: %s", *why)
	}
	return nil
}

// saveMemberEvery is the interval at which member.json is updated.
const saveMemberEvery = 5 * time.Second

// maintainMember updates member.json, from which a member recovers after losing its
// Raft data. The file holds the other members' addresses, the cluster's level, and
// whether this member has ever been admitted. Once a rebuilt member votes again,
// maintainMember deletes the damaged directory. If the member was removed from the
// cluster, maintainMember stops the daemon.
func (d *controld) maintainMember(ctx context.Context) error {
	look := time.NewTicker(saveMemberEvery)
	defer look.Stop()
	alone := leaderless{since: time.Now()}
	for m := d.member; ; {
		if l := d.raft.Level(); l > m.Level { // no older version may open the data from now on
			now := m
			now.Level = l
			if err := now.Rewrite(d.cfg.DataDir); err != nil {
				d.log.Warn("record the cluster's level in the data directory failed", "level", l, "err", err)
			} else {
				m = now
				d.level.Store(uint32(l))
			}
		}
		if err := d.pins.CheckRaft(d.keys.Self()); errors.Is(err, pki.ErrPinned) && m.Entered {
			return d.removed(err)
		}
		if now, _ := d.raft.Leadership(); alone.long(now.ID != "", time.Now()) {
			if err := d.checkRemoved(ctx, m); err != nil {
				return d.removed(err)
			}
		}
		now, err := d.saveMember(ctx, m)
		if m = now; err != nil {
			d.log.Warn("update member.json failed", "err", err)
		}
		if !wake.Wait(ctx, nil, look.C) {
			return nil
		}
	}
}

// saveMember updates member.json and returns its new content.
func (d *controld) saveMember(ctx context.Context, m member.Member) (member.Member, error) {
	if !d.votes() {
		return m, nil // the addresses may not include this member's address yet
	}
	now := m
	now.Members, now.Entered, now.Rebuilding = d.cluster.Addresses(), true, ""
	slices.Sort(now.Members)
	if lead, _ := d.raft.Leadership(); lead.ID != "" {
		asking, cancel := context.WithTimeout(ctx, saveMemberEvery)
		defer cancel()
		if keys, err := d.cluster.MemberKeys(asking); err == nil { // on an error, keep the old keys
			now.Keys = keys
		}
	}
	if len(now.Members) == 0 ||
		m.Entered && m.Rebuilding == "" && slices.Equal(now.Members, m.Members) && slices.Equal(now.Keys, m.Keys) {
		return m, nil
	}
	if m.Rebuilding != "" {
		if err := d.recordRebuilt(ctx, m.Rebuilding); err != nil {
			return m, err // keep the old state, so that the Event is sent again
		}
		if err := now.RemoveFormer(d.cfg.DataDir); err != nil {
			return m, err
		}
	}
	if err := now.Rewrite(d.cfg.DataDir); err != nil {
		return m, err
	}
	d.rebuilding.Store(nil)
	return now, nil
}

// recordRebuilt records an Event about the namespace kube-system, because members
// are not API objects.
func (d *controld) recordRebuilt(ctx context.Context, why string) error {
	d.log.Info("this member was rebuilt and votes again", "member", d.member.ID, "damage", why)
	return d.recordEvent(ctx, "MemberRebuilt",
		fmt.Sprintf("controld %s had lost its data and was rebuilt from the other members as member %s: %s",
			d.member.Name, d.member.ID, why))
}

// recordEvent records one warning Event.
func (d *controld) recordEvent(ctx context.Context, reason, message string) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	e := events.New(d.api.As(d.self()), d.api.Codec().Catalog(), "controld", d.member.Name, d.log)
	go func() { done <- e.Run(ctx) }()
	e.Event(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}}, corev1.EventTypeWarning, reason, message)
	cancel() // Run stores the recorded event before it returns
	return <-done
}
