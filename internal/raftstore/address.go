package raftstore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// maintainAddress keeps this member's address in the configuration correct until the store closes.
func (r *reconfigurer) maintainAddress() {
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for {
		select {
		case <-look.C:
			r.announce()
		case <-r.life.ctx.Done():
			return
		}
	}
}

// announce corrects this member's address in the configuration if it has changed. The other
// members, including the leader, cannot reach the old address, so announce contacts each member in
// turn.
func (r *reconfigurer) announce() {
	members := r.lib.members()
	stale := slices.ContainsFunc(members, func(m Member) bool { return m.ID == r.id && m.Address != r.address })
	if !stale {
		return
	}
	m := &internalv1.ChangeRequest{
		Change: &internalv1.ChangeRequest_Add{Add: &internalv1.AddMember{Id: r.id, Address: r.address, Move: true}},
		Relay:  true,
	}
	if r.lib.leads() {
		ctx, cancel := context.WithTimeout(r.life.ctx, r.timeouts.Request)
		defer cancel()
		if err := r.changeHere(ctx, m); err != nil {
			r.log.Warn("update this member's address failed", "err", err)
		}
		return
	}
	for _, other := range members {
		if other.ID == r.id {
			continue
		}
		err := r.announceTo(other, m)
		switch {
		case err == nil:
			r.log.Info("reported the new address to the members", "address", r.address, "member", other.ID)
			return
		case errors.Is(err, apierr.ErrConflict):
			r.life.fail(err)
			return
		}
	}
}

// announceTo asks another member for a change, which it forwards to the leader.
func (r *reconfigurer) announceTo(other Member, m *internalv1.ChangeRequest) error {
	ctx, cancel := context.WithTimeout(r.life.ctx, 3*raftnet.PingTimeout) // the leader checks whether the old address still answers
	defer cancel()
	p, err := r.transport.Peer(other.ID, other.Address)
	if err != nil {
		return err
	}
	return p.Change(ctx, m)
}
