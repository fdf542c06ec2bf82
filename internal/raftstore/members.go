package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Member is a replica as listed in the Raft configuration.
type Member struct {
	ID, Address   string
	Voter, Leader bool
}

// Members lists the members as this replica knows them.
func (s *Store) Members() []Member {
	servers, err := s.servers()
	if err != nil {
		return nil
	}
	_, leader := s.raft.LeaderWithID()
	var members []Member
	for _, m := range servers {
		members = append(members, Member{
			ID: string(m.ID), Address: string(m.Address),
			Voter: m.Suffrage == raft.Voter, Leader: m.ID == leader,
		})
	}
	return members
}

func (s *Store) voters() (n int) {
	for _, m := range s.Members() {
		if m.Voter {
			n++
		}
	}
	return n
}

func (s *Store) servers() ([]raft.Server, error) {
	f := s.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, apierr.Unavailable("list the members: %w", err)
	}
	return f.Configuration().Servers, nil
}

// AddMember adds a replica without a vote, waits until it has caught up, and makes it a voter.
// Calling AddMember again resumes an interrupted call; an existing member gets the new address. It
// may be called on any replica.
func (s *Store) AddMember(ctx context.Context, id, address string) error {
	return s.ReplaceMember(ctx, "", id, address)
}

// ReplaceMember is AddMember for a replica that replaces a permanently lost member. The old member
// is removed first: while it is listed, it counts against the quorum, and the new member may have
// the same address.
func (s *Store) ReplaceMember(ctx context.Context, old, id, address string) error {
	if id == "" || address == "" {
		return apierr.BadRequest("a member needs an id and an address")
	}
	if old == id {
		return apierr.BadRequest("member %s cannot be replaced by itself", id)
	}
	if old != "" {
		if err := s.RemoveMember(ctx, old); err != nil {
			return err
		}
	}
	if err := s.AddNonvoter(ctx, id, address); err != nil {
		return err
	}
	promote := &wherryv1.ChangeRequest{Change: &wherryv1.ChangeRequest_PromoteId{PromoteId: id}}
	if err := s.change(ctx, promote); err != nil {
		return fmt.Errorf("promote member %s to voter: %w", id, err)
	}
	return nil
}

// AddNonvoter adds a replica that receives the log and has no vote. An existing member gets the new address and keeps its
// role. It may be called on any replica.
func (s *Store) AddNonvoter(ctx context.Context, id, address string) error {
	add := &wherryv1.ChangeRequest{Change: &wherryv1.ChangeRequest_Add{Add: &wherryv1.AddMember{Id: id, Address: address}}}
	if err := s.change(ctx, add); err != nil {
		return fmt.Errorf("add member %s: %w", id, err)
	}
	return nil
}

// DemoteMember takes the vote from a replica. It may be called on any replica.
func (s *Store) DemoteMember(ctx context.Context, id string) error {
	if err := s.change(ctx, &wherryv1.ChangeRequest{Change: &wherryv1.ChangeRequest_DemoteId{DemoteId: id}}); err != nil {
		return fmt.Errorf("demote member %s: %w", id, err)
	}
	return nil
}

// RemoveMember removes a replica from the cluster. It may be called on any replica.
func (s *Store) RemoveMember(ctx context.Context, id string) error {
	err := s.change(ctx, &wherryv1.ChangeRequest{Change: &wherryv1.ChangeRequest_RemoveId{RemoveId: id}})
	if err != nil {
		return fmt.Errorf("remove member %s: %w", id, err)
	}
	return nil
}

// TransferLeadership transfers leadership to the given member, or to any other voter if id is
// empty.
func (s *Store) TransferLeadership(ctx context.Context, id string) error {
	err := s.change(ctx, &wherryv1.ChangeRequest{Change: &wherryv1.ChangeRequest_TransferToId{TransferToId: id}})
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}

// change makes a membership change, here or on the leader. Changes are idempotent, so it retries
// while the result is Unavailable, until ctx ends.
func (s *Store) change(ctx context.Context, m *wherryv1.ChangeRequest) error {
	if err := s.err(); err != nil {
		return err
	}
	transfer, ok := m.GetChange().(*wherryv1.ChangeRequest_TransferToId)
	toAny := ok && transfer.TransferToId == ""
	var from raft.ServerID // a transfer to any member must not be repeated at the next leader
	for try := 0; ; try++ {
		_, changed := s.Leadership()
		if toAny && from == "" {
			_, from = s.raft.LeaderWithID()
		}
		err := s.changeOnce(ctx, m, string(from))
		if err == nil || !errors.Is(err, apierr.ErrUnavailable) || !s.pause(ctx, changed, try) {
			return err
		}
	}
}

// changeOnce makes one attempt. If only is not empty, it does nothing unless that member is the leader.
func (s *Store) changeOnce(ctx context.Context, m *wherryv1.ChangeRequest, only string) error {
	if s.leads() {
		if only != "" && only != s.cfg.ID {
			return nil
		}
		return s.changeLocally(ctx, m)
	}
	p, err := s.leaderPeer()
	if err != nil || only != "" && only != p.ID {
		return err
	}
	asking, cancel := s.whileLeads(ctx, p.ID)
	defer cancel()
	err = p.Change(asking, m)
	if err != nil && asking.Err() != nil && ctx.Err() == nil {
		return apierr.Unavailable("the leader %s no longer leads", p.ID)
	}
	return err
}

// changeLocally makes a change requested on this replica, which leads. A member reports its
// progress only to the leader. If leadership is lost while waiting for that, errNotLeader makes the
// caller retry at the new leader.
func (s *Store) changeLocally(ctx context.Context, m *wherryv1.ChangeRequest) error {
	if m.GetPromoteId() == "" {
		return s.changeHere(ctx, m)
	}
	leading, cancel := s.whileLeads(ctx, s.cfg.ID)
	defer cancel()
	err := s.changeHere(leading, m)
	if err != nil && leading.Err() != nil && ctx.Err() == nil {
		return errNotLeader
	}
	return err
}

// changeHere makes a change as the leader.
func (s *Store) changeHere(ctx context.Context, m *wherryv1.ChangeRequest) error {
	servers, err := s.servers()
	if err != nil {
		return err
	}
	member := func(id string) *raft.Server {
		for i := range servers {
			if string(servers[i].ID) == id {
				return &servers[i]
			}
		}
		return nil
	}
	switch c := m.GetChange().(type) {
	case *wherryv1.ChangeRequest_Add:
		return s.add(ctx, member(c.Add.GetId()), c.Add)
	case *wherryv1.ChangeRequest_PromoteId:
		return s.promote(ctx, member(c.PromoteId), c.PromoteId)
	case *wherryv1.ChangeRequest_DemoteId:
		return s.demote(ctx, servers, member(c.DemoteId), c.DemoteId)
	case *wherryv1.ChangeRequest_RemoveId:
		return s.remove(ctx, servers, member(c.RemoveId))
	case *wherryv1.ChangeRequest_TransferToId:
		return s.transfer(ctx, member(c.TransferToId), c.TransferToId)
	}
	return apierr.BadRequest("this version does not support the requested change of the members")
}

func (s *Store) add(ctx context.Context, now *raft.Server, m *wherryv1.AddMember) error {
	id := raft.ServerID(m.GetId())
	address := raft.ServerAddress(m.GetAddress())
	switch {
	case now == nil && m.GetMove():
		return apierr.NotFound("members", m.GetId()) // it was removed, and must not return by itself
	case now == nil:
		return changed(s.await(ctx, s.raft.AddNonvoter(id, address, 0, within(ctx))))
	case now.Address == address:
		return nil
	}
	if err := s.transport.CheckMove(ctx, m.GetId(), string(now.Address), m.GetAddress()); err != nil {
		return err
	}
	return s.move(ctx, now, address)
}

// move lists a member at a new address.
func (s *Store) move(ctx context.Context, now *raft.Server, address raft.ServerAddress) error {
	select {
	case s.moving <- struct{}{}:
		defer func() { <-s.moving }()
	case <-ctx.Done():
		return changed(ctx.Err())
	}
	// The library postpones a change until the previous change is committed, and that commit may
	// need the moved member.
	if err := s.await(ctx, s.raft.Apply(newEntry(nil), within(ctx))); err != nil {
		return changed(err)
	}
	leading, cancel := s.whileLeads(ctx, s.cfg.ID)
	defer cancel()
	release, err := s.transport.Hold(leading, string(now.ID), string(now.Address))
	if err != nil && leading.Err() != nil && ctx.Err() == nil {
		return errNotLeader
	} else if err != nil {
		return changed(err)
	}
	defer release()
	if now.Suffrage == raft.Voter {
		return changed(s.await(ctx, s.raft.AddVoter(now.ID, address, 0, within(ctx))))
	}
	return changed(s.await(ctx, s.raft.AddNonvoter(now.ID, address, 0, within(ctx))))
}

// remove removes a member, unless it is the only voter.
func (s *Store) remove(ctx context.Context, all []raft.Server, gone *raft.Server) error {
	if gone == nil {
		return nil
	}
	if err := refuseLastVoter(all, gone.ID); err != nil {
		return err
	}
	return changed(s.await(ctx, s.raft.RemoveServer(gone.ID, 0, within(ctx))))
}

// demote takes the vote from a member, unless it is the only voter.
func (s *Store) demote(ctx context.Context, all []raft.Server, now *raft.Server, id string) error {
	if now == nil {
		return apierr.NotFound("members", id)
	}
	if err := refuseLastVoter(all, now.ID); err != nil {
		return err
	}
	return changed(s.await(ctx, s.raft.DemoteVoter(now.ID, 0, within(ctx))))
}

func refuseLastVoter(all []raft.Server, id raft.ServerID) error {
	if slices.ContainsFunc(all, func(m raft.Server) bool { return m.Suffrage == raft.Voter && m.ID != id }) {
		return nil
	}
	return LastVoter(string(id))
}

// LastVoter returns the error for a change that would leave the cluster without a voter.
func LastVoter(id string) error {
	return apierr.BadRequest("%s is the only member that votes: first join another controld, "+
		"or give a standby a vote with `wherry cluster members promote`", id)
}

// catchUp is how many entries a member may lag behind when it becomes a voter.
const catchUp = 256

func (s *Store) promote(ctx context.Context, now *raft.Server, id string) error {
	if now == nil {
		return apierr.NotFound("members", id)
	}
	if now.Suffrage == raft.Voter {
		return s.awaitConfiguration(ctx)
	}
	for {
		target := s.raft.LastIndex()
		if err := s.transport.WaitAcked(ctx, id, target); err != nil {
			return apierr.New(apierr.ErrTimeout, "the member has not caught up in time: %w", err)
		}
		if s.raft.LastIndex() <= target+catchUp {
			break
		}
	}
	if err := changed(s.await(ctx, s.raft.AddVoter(now.ID, now.Address, 0, within(ctx)))); err != nil {
		return err
	}
	return s.awaitConfiguration(ctx)
}

// awaitConfiguration waits until all members that respond have the current configuration. A majority is not enough:
// the library refuses its vote to a candidate that it does not know as a voter yet. If the leader died before then,
// the new voter and a member that has missed its promotion could not elect each other.
func (s *Store) awaitConfiguration(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, s.cfg.Timeouts.Request/2)
	defer cancel()
	index := s.raft.LastIndex()
	for _, m := range s.Members() {
		if m.ID == s.cfg.ID || !m.Voter || s.transport.IsAway(m.ID) {
			continue
		}
		if err := s.transport.WaitAcked(waiting, m.ID, index); err != nil {
			return changed(ctx.Err()) // nil if only the member is late
		}
	}
	return nil
}

func (s *Store) transfer(ctx context.Context, to *raft.Server, id string) error {
	switch {
	case id == s.cfg.ID:
		return nil
	case id == "" && s.voters() < 2:
		return apierr.BadRequest("no other member votes, so none can become the leader")
	case id == "":
		return changed(s.transferToBest(ctx))
	case to == nil:
		return apierr.NotFound("members", id)
	case to.Suffrage != raft.Voter:
		return apierr.BadRequest("member %s has no vote yet, so it cannot become the leader: try again when it has caught up, "+
			"or run `wherry cluster members promote` if it is a standby", id)
	case s.transport.IsAway(id):
		return apierr.New(apierr.ErrConflict, "member %s does not respond, so it cannot become the leader: choose another", id)
	case s.transport.Follower(id).LeadsLast && !s.cfg.LeadLast:
		return apierr.New(apierr.ErrConflict, "member %s has the setting lead: last, so it would give the leadership away again: "+
			"choose another, or remove the setting from its controld.yaml", id)
	}
	return changed(s.await(ctx, s.raft.LeadershipTransferToServer(to.ID, to.Address)))
}

// changed converts errors of the library. Retryable errors become Unavailable.
func changed(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return apierr.New(apierr.ErrTimeout, "the change was not confirmed; it may or may not be done: %w", err)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost),
		errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return apierr.Unavailable("%w", err)
	}
	return apierr.Internal(err)
}

// within returns the time left until the deadline of ctx, for an interface without contexts.
func within(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Until(deadline), time.Millisecond)
	}
	return 10 * time.Second
}
