package raftstore

import (
	"context"
	"fmt"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Member is a replica as listed in the Raft configuration.
type Member struct {
	ID, Address   string
	Voter, Leader bool
}

// Members lists the members as this replica knows them.
func (s *Store) Members() []Member { return s.lib.members() }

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
	promote := &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_PromoteId{PromoteId: id}}
	if err := s.reconfig.change(ctx, promote); err != nil {
		return fmt.Errorf("promote member %s to voter: %w", id, err)
	}
	return nil
}

// AddNonvoter adds a replica that receives the log and has no vote. An existing member gets the new address and keeps its
// role. It may be called on any replica.
func (s *Store) AddNonvoter(ctx context.Context, id, address string) error {
	add := &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_Add{Add: &internalv1.AddMember{Id: id, Address: address}}}
	if err := s.reconfig.change(ctx, add); err != nil {
		return fmt.Errorf("add member %s: %w", id, err)
	}
	return nil
}

// DemoteMember takes the vote from a replica. It may be called on any replica.
func (s *Store) DemoteMember(ctx context.Context, id string) error {
	if err := s.reconfig.change(ctx, &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_DemoteId{DemoteId: id}}); err != nil {
		return fmt.Errorf("demote member %s: %w", id, err)
	}
	return nil
}

// RemoveMember removes a replica from the cluster. It may be called on any replica.
func (s *Store) RemoveMember(ctx context.Context, id string) error {
	err := s.reconfig.change(ctx, &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_RemoveId{RemoveId: id}})
	if err != nil {
		return fmt.Errorf("remove member %s: %w", id, err)
	}
	return nil
}

// TransferLeadership transfers leadership to the given member, or to any other voter if id is
// empty.
func (s *Store) TransferLeadership(ctx context.Context, id string) error {
	err := s.reconfig.change(ctx, &internalv1.ChangeRequest{Change: &internalv1.ChangeRequest_TransferToId{TransferToId: id}})
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}
