package raftnet

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/raft"
)

// Committed tells the followers that the commit index has advanced.
func (t *Transport) Committed(index uint64) {
	t.committed.Store(index)
	t.mu.Lock()
	defer t.mu.Unlock()
	for l := range t.pipelines {
		l.wake.Send()
	}
}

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
		t.wg.Go(func() { answers <- t.confirmOne(s, term) })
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

// ackWait is a caller of WaitAcked.
type ackWait struct {
	id    string
	index uint64
	done  chan struct{}
}

// ack records that a follower has all entries of a request.
func (t *Transport) ack(id string, req *raft.AppendEntriesRequest) {
	index := req.PrevLogEntry + uint64(len(req.Entries))
	t.ackMu.Lock()
	defer t.ackMu.Unlock()
	if index <= t.acked[id] {
		return
	}
	t.acked[id] = index
	rest := t.waiting[:0]
	for _, w := range t.waiting {
		if w.id == id && w.index <= index {
			close(w.done)
		} else {
			rest = append(rest, w)
		}
	}
	clear(t.waiting[len(rest):])
	t.waiting = rest
}

// ForgetAcks clears the acknowledgements at the start of a leadership: followers may have lost
// entries since.
func (t *Transport) ForgetAcks() {
	t.ackMu.Lock()
	defer t.ackMu.Unlock()
	clear(t.acked)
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
	t.mu.Lock()
	maps.DeleteFunc(t.moves, func(id string, m move) bool {
		return !slices.ContainsFunc(members, func(now raft.Server) bool { return string(now.ID) == id && string(now.Address) == m.listed })
	})
	maps.DeleteFunc(t.replications, func(id string, r *replication) bool { return gone(id) && r.running == 0 && r.held == "" })
	t.mu.Unlock()
	t.ackMu.Lock()
	maps.DeleteFunc(t.acked, func(id string, _ uint64) bool { return gone(id) })
	t.ackMu.Unlock()
	t.healthMu.Lock()
	maps.DeleteFunc(t.health, func(id string, p *peerHealth) bool { return gone(id) && p.waiting == 0 })
	t.healthMu.Unlock()
}

// WaitAcked waits until a follower has confirmed that it has an entry.
func (t *Transport) WaitAcked(ctx context.Context, id string, index uint64) error {
	t.ackMu.Lock()
	if t.acked[id] >= index {
		t.ackMu.Unlock()
		return nil
	}
	w := &ackWait{id, index, make(chan struct{})}
	t.waiting = append(t.waiting, w)
	t.ackMu.Unlock()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
	}
	t.ackMu.Lock()
	defer t.ackMu.Unlock()
	for i, other := range t.waiting {
		if other == w {
			t.waiting = append(t.waiting[:i], t.waiting[i+1:]...)
			break
		}
	}
	return fmt.Errorf("member %s has entry %d of %d: %w", id, t.acked[id], index, ctx.Err())
}
