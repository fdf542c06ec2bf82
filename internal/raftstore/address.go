package raftstore

import (
	"context"
	"errors"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// maintainAddress keeps this member's address in the configuration correct until the store closes.
func (s *Store) maintainAddress() {
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for {
		select {
		case <-look.C:
			s.announce()
		case <-s.ctx.Done():
			return
		}
	}
}

// announce corrects this member's address in the configuration if it has changed. The other
// members, including the leader, cannot reach the old address, so announce contacts each member in
// turn.
func (s *Store) announce() {
	members := s.Members()
	var stale bool
	for _, m := range members {
		stale = stale || m.ID == s.cfg.ID && m.Address != s.cfg.Address
	}
	if !stale {
		return
	}
	m := &wherryv1.ChangeRequest{
		Change: &wherryv1.ChangeRequest_Add{Add: &wherryv1.AddMember{Id: s.cfg.ID, Address: s.cfg.Address, Move: true}},
		Relay:  true,
	}
	if s.leads() {
		ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timeouts.Request)
		defer cancel()
		if err := s.changeHere(ctx, m); err != nil {
			s.log.Warn("update this member's address failed", "err", err)
		}
		return
	}
	for _, other := range members {
		if other.ID == s.cfg.ID {
			continue
		}
		err := s.announceTo(other, m)
		switch {
		case err == nil:
			s.log.Info("reported the new address to the members", "address", s.cfg.Address, "member", other.ID)
			return
		case errors.Is(err, apierr.ErrConflict):
			s.fail(err)
			return
		}
	}
}

// announceTo asks another member for a change, which it forwards to the leader.
func (s *Store) announceTo(other Member, m *wherryv1.ChangeRequest) error {
	ctx, cancel := context.WithTimeout(s.ctx, 3*raftnet.PingTimeout) // the leader checks whether the old address still answers
	defer cancel()
	p, err := s.transport.Peer(other.ID, other.Address)
	if err != nil {
		return err
	}
	return p.Change(ctx, m)
}
