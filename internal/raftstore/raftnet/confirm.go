package raftnet

import (
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// Committed tells the followers that the commit index has advanced.
func (t *Transport) Committed(index uint64) { t.replications.announce(index) }

// Confirm asks the voters whether this member still leads in a term, and returns nil once a
// majority agrees. Only answers to requests sent after the call count. (raft.VerifyLeader also
// counts answers to earlier requests, which may be older than a new leader's first commit.)
func (t *Transport) Confirm(ctx context.Context, term uint64, servers []raft.Server) error {
	voters := 0
	yes := 0
	answers := make(chan error, len(servers))
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(s.ID) == t.cfg.ID {
			yes++
			continue
		}
		t.peers.wg.Go(func() { answers <- t.confirmOne(s, term) })
	}
	var err error
	for asked := voters - yes; yes <= voters/2; asked-- {
		if asked == 0 {
			return fmt.Errorf("no majority confirms the leader: %w", err)
		}
		select {
		case e := <-answers:
			if e == nil {
				yes++
			} else {
				err = e
			}
		case <-ctx.Done():
			return fmt.Errorf("no majority confirms the leader: %w", ctx.Err())
		}
	}
	return nil
}

// maxConfirming limits the pending confirmation requests to one peer.
const maxConfirming = 16

func (t *Transport) confirmOne(s raft.Server, term uint64) error {
	p, err := t.Peer(string(s.ID), string(s.Address))
	if err != nil {
		return err
	}
	if p.confirming.Add(1) > maxConfirming {
		p.confirming.Add(-1)
		return errStreamBusy
	}
	defer p.confirming.Add(-1)
	req := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.cfg.ID), Addr: []byte(t.cfg.Address)},
		Term:      term,
	}
	var resp raft.AppendEntriesResponse
	if err := p.call(p.heartbeatStream, req, &resp, false); err != nil {
		return err
	}
	if !resp.Success || resp.Term != term {
		return fmt.Errorf("member %s is in term %d, this leader in %d", s.ID, resp.Term, term)
	}
	return nil
}

// ForgetFormerMembers discards the state of former members, and of members' former addresses.
func (t *Transport) ForgetFormerMembers() {
	members := t.servers()
	if len(members) == 0 {
		return // not known
	}
	gone := func(id string) bool {
		return !slices.ContainsFunc(members, func(m raft.Server) bool { return string(m.ID) == id })
	}
	t.peers.forgetMoves(members)
	t.replications.forget(gone)
	t.acks.forget(gone)
	t.health.forget(gone)
}
