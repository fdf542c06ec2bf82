package raftstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// reconfigurer changes the Raft configuration, on the leader or through it.
type reconfigurer struct {
	id, address string
	leadsLast   bool
	timeouts    Timeouts
	log         *slog.Logger
	life        *lifetime
	lib         *library
	lead        *leaderTracker
	succession  *succession
	transport   *raftnet.Transport

	moving chan struct{} // held while a member's address is changed
}

// change makes a membership change, here or on the leader. Changes are idempotent, so it retries
// while the result is Unavailable, until ctx ends.
func (r *reconfigurer) change(ctx context.Context, m *internalv1.ChangeRequest) error {
	if err := r.life.check(); err != nil {
		return err
	}
	transfer, ok := m.GetChange().(*internalv1.ChangeRequest_TransferToId)
	toAny := ok && transfer.TransferToId == ""
	var from raft.ServerID // a transfer to any member must not be repeated at the next leader
	for try := 0; ; try++ {
		_, changed := r.lead.current()
		if toAny && from == "" {
			_, from = r.lib.raft().LeaderWithID()
		}
		err := r.changeOnce(ctx, m, string(from))
		if err == nil || !errors.Is(err, apierr.ErrUnavailable) || !r.life.pause(ctx, changed, try) {
			return err
		}
	}
}

// changeOnce makes one attempt. If only is not empty, it does nothing unless that member is the leader.
func (r *reconfigurer) changeOnce(ctx context.Context, m *internalv1.ChangeRequest, only string) error {
	if r.lib.leads() {
		if only != "" && only != r.id {
			return nil
		}
		return r.changeLocally(ctx, m)
	}
	p, err := r.lead.peer()
	if err != nil {
		return err
	}
	if only != "" && only != p.ID {
		return nil
	}
	asking, cancel := r.lead.whileLeads(ctx, p.ID)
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
func (r *reconfigurer) changeLocally(ctx context.Context, m *internalv1.ChangeRequest) error {
	if m.GetPromoteId() == "" {
		return r.changeHere(ctx, m)
	}
	leading, cancel := r.lead.whileLeads(ctx, r.id)
	defer cancel()
	err := r.changeHere(leading, m)
	if err != nil && leading.Err() != nil && ctx.Err() == nil {
		return errNotLeader
	}
	return err
}

// changeHere makes a change as the leader.
func (r *reconfigurer) changeHere(ctx context.Context, m *internalv1.ChangeRequest) error {
	servers, err := r.lib.servers()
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
	case *internalv1.ChangeRequest_Add:
		return r.add(ctx, member(c.Add.GetId()), c.Add)
	case *internalv1.ChangeRequest_PromoteId:
		return r.promote(ctx, member(c.PromoteId), c.PromoteId)
	case *internalv1.ChangeRequest_DemoteId:
		return r.demote(ctx, servers, member(c.DemoteId), c.DemoteId)
	case *internalv1.ChangeRequest_RemoveId:
		return r.remove(ctx, servers, member(c.RemoveId))
	case *internalv1.ChangeRequest_TransferToId:
		return r.transfer(ctx, member(c.TransferToId), c.TransferToId)
	}
	return apierr.BadRequest("this version does not support the requested change of the members")
}

func (r *reconfigurer) add(ctx context.Context, now *raft.Server, m *internalv1.AddMember) error {
	id := raft.ServerID(m.GetId())
	address := raft.ServerAddress(m.GetAddress())
	switch {
	case now == nil && m.GetMove():
		return apierr.NotFound("members", m.GetId()) // it was removed, and must not return by itself
	case now == nil:
		return changed(r.life.await(ctx, r.lib.raft().AddNonvoter(id, address, 0, within(ctx))))
	case now.Address == address:
		return nil
	}
	if err := r.transport.CheckMove(ctx, m.GetId(), string(now.Address), m.GetAddress()); err != nil {
		return err
	}
	return r.move(ctx, now, address)
}

// move lists a member at a new address.
func (r *reconfigurer) move(ctx context.Context, now *raft.Server, address raft.ServerAddress) error {
	select {
	case r.moving <- struct{}{}:
		defer func() { <-r.moving }()
	case <-ctx.Done():
		return changed(ctx.Err())
	}
	// The library postpones a change until the previous change is committed, and that commit may
	// need the moved member.
	if err := r.life.await(ctx, r.lib.raft().Apply(newEntry(nil), within(ctx))); err != nil {
		return changed(err)
	}
	leading, cancel := r.lead.whileLeads(ctx, r.id)
	defer cancel()
	release, err := r.transport.Hold(leading, string(now.ID), string(now.Address))
	if err != nil && leading.Err() != nil && ctx.Err() == nil {
		return errNotLeader
	} else if err != nil {
		return changed(err)
	}
	defer release()
	if now.Suffrage == raft.Voter {
		return changed(r.life.await(ctx, r.lib.raft().AddVoter(now.ID, address, 0, within(ctx))))
	}
	return changed(r.life.await(ctx, r.lib.raft().AddNonvoter(now.ID, address, 0, within(ctx))))
}

// remove removes a member, unless it is the only voter.
func (r *reconfigurer) remove(ctx context.Context, all []raft.Server, gone *raft.Server) error {
	if gone == nil {
		return nil
	}
	if err := refuseLastVoter(all, gone.ID); err != nil {
		return err
	}
	return changed(r.life.await(ctx, r.lib.raft().RemoveServer(gone.ID, 0, within(ctx))))
}

// demote takes the vote from a member, unless it is the only voter.
func (r *reconfigurer) demote(ctx context.Context, all []raft.Server, now *raft.Server, id string) error {
	if now == nil {
		return apierr.NotFound("members", id)
	}
	if err := refuseLastVoter(all, now.ID); err != nil {
		return err
	}
	return changed(r.life.await(ctx, r.lib.raft().DemoteVoter(now.ID, 0, within(ctx))))
}

func refuseLastVoter(all []raft.Server, id raft.ServerID) error {
	if slices.ContainsFunc(all, func(m raft.Server) bool { return m.Suffrage == raft.Voter && m.ID != id }) {
		return nil
	}
	return LastVoter(string(id))
}

// LastVoter returns the error for a change that would leave the cluster without a voter.
func LastVoter(id string) error {
	return apierr.FailedPrecondition(
		fmt.Errorf("%s is the only member that votes: first join another member, "+
			"or give a standby a vote with `wherry cluster members promote`", id),
		apierr.Violation{Type: "LAST_VOTER", Subject: "members/" + id})
}

// catchUp is how many entries a member may lag behind when it becomes a voter.
const catchUp = 256

func (r *reconfigurer) promote(ctx context.Context, now *raft.Server, id string) error {
	if now == nil {
		return apierr.NotFound("members", id)
	}
	if now.Suffrage == raft.Voter {
		return r.awaitConfiguration(ctx)
	}
	for {
		target := r.lib.raft().LastIndex()
		if err := r.transport.WaitAcked(ctx, id, target); err != nil {
			return apierr.New(apierr.ErrTimeout, "the member has not caught up in time: %w", err)
		}
		if r.lib.raft().LastIndex() <= target+catchUp {
			break
		}
	}
	if err := changed(r.life.await(ctx, r.lib.raft().AddVoter(now.ID, now.Address, 0, within(ctx)))); err != nil {
		return err
	}
	return r.awaitConfiguration(ctx)
}

// awaitConfiguration waits until all members that respond have the current configuration. A majority is not enough:
// the library refuses its vote to a candidate that it does not know as a voter yet. If the leader died before then,
// the new voter and a member that has missed its promotion could not elect each other.
func (r *reconfigurer) awaitConfiguration(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, r.timeouts.Request/2)
	defer cancel()
	index := r.lib.raft().LastIndex()
	for _, m := range r.lib.members() {
		if m.ID == r.id || !m.Voter || r.transport.IsAway(m.ID) {
			continue
		}
		if err := r.transport.WaitAcked(waiting, m.ID, index); err != nil {
			return changed(ctx.Err()) // nil if only the member is late
		}
	}
	return nil
}

func (r *reconfigurer) transfer(ctx context.Context, to *raft.Server, id string) error {
	t := Transfer{To: id, Members: r.lib.members()}
	switch {
	case id == r.id:
		return nil
	case to != nil:
		t.Away = r.transport.IsAway(id)
		t.Returns = r.transport.Follower(id).LeadsLast && !r.leadsLast
	case id != "":
		return apierr.NotFound("members", id)
	}
	if err := t.Check(); err != nil {
		return err
	}
	if id == "" {
		return changed(r.succession.transferToBest(ctx))
	}
	return changed(r.life.await(ctx, r.lib.raft().LeadershipTransferToServer(to.ID, to.Address)))
}

// Transfer describes a planned transfer of leadership.
type Transfer struct {
	// To is the ID of the new leader, or empty for any other voter.
	To      string
	Members []Member
	// Away means that the new leader does not respond.
	Away bool
	// Returns means that the new leader has the setting lead: last, and the present leader does not.
	Returns bool
}

// Check returns the error with which the leader refuses the transfer, or nil.
func (t Transfer) Check() error {
	if t.To == "" {
		voters := slices.DeleteFunc(slices.Clone(t.Members), func(m Member) bool { return !m.Voter })
		if len(voters) < 2 {
			return apierr.FailedPrecondition(
				errors.New("no other member votes, so none can become the leader"),
				apierr.Violation{Type: "NO_OTHER_VOTER", Subject: "cluster"})
		}
		return nil
	}
	i := slices.IndexFunc(t.Members, func(m Member) bool { return m.ID == t.To })
	switch {
	case i < 0:
		return apierr.NotFound("members", t.To)
	case !t.Members[i].Voter:
		return apierr.FailedPrecondition(
			fmt.Errorf("member %s has no vote yet, so it cannot become the leader: try again when it has caught up, "+
				"or run `wherry cluster members promote` if it is a standby", t.To),
			apierr.Violation{Type: "MEMBER_WITHOUT_VOTE", Subject: "members/" + t.To})
	case t.Away:
		return apierr.FailedPrecondition(
			fmt.Errorf("member %s does not respond, so it cannot become the leader: choose another", t.To),
			apierr.Violation{Type: "MEMBER_UNREACHABLE", Subject: "members/" + t.To})
	case t.Returns:
		return apierr.FailedPrecondition(
			fmt.Errorf("member %s has the setting lead: last, so it would give the leadership away again: "+
				"choose another, or remove the setting from its controld.yaml", t.To),
			apierr.Violation{Type: "MEMBER_LEADS_LAST", Subject: "members/" + t.To})
	}
	return nil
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
