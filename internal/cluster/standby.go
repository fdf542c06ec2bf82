package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// A standby is a member that Raft lists without a vote, and whose identity says that it gets no vote when it has caught up.

// Standby is a standby, with the key that proves its identity.
type Standby struct {
	ID, Address, Key string
}

// Standbys returns the standbys among the members.
func Standbys(snap *store.Snapshot, members []raftstore.Member) ([]Standby, error) {
	var out []Standby
	for _, m := range members {
		if m.Voter {
			continue
		}
		id, _, err := record.Read[identity](snap, identityKey(pki.Member, MemberName(m.ID)))
		if err != nil {
			return nil, err
		}
		if id.Standby && id.Member == m.ID {
			out = append(out, Standby{ID: m.ID, Address: m.Address, Key: id.Key})
		}
	}
	return out, nil
}

// IsStandby reports whether the member with an ID is a standby. It returns false if the member's identity cannot be read.
func IsStandby(snap *store.Snapshot, members []raftstore.Member, id string) bool {
	all, _ := Standbys(snap, members)
	return slices.ContainsFunc(all, func(s Standby) bool { return s.ID == id })
}

// checkStandby returns an error unless the machine with a name would be the second of two members.
func checkStandby(members Members, role pki.Role, name string) error {
	if role != pki.Member {
		return apierr.BadRequest("standby: only a member can be a standby; use a token of the role control")
	}
	others := 0
	for _, m := range members.Members() {
		if MemberName(m.ID) != name {
			others++
		}
	}
	if others != 1 {
		return apierr.FailedPrecondition(
			fmt.Errorf("a standby is for a cluster of exactly two members, and this cluster has %d besides %s: "+
				"let the machine vote, or first run `wherry cluster members remove` for the members that are gone", others, name),
			apierr.Violation{Type: "NOT_TWO_MEMBERS", Subject: "cluster"})
	}
	return nil
}

// SetStandby implements wherryv1.ClusterServer. It changes the identity first, so that Enter cannot undo the change. If it
// fails half way, calling it again resumes the change.
func (s *Server) SetStandby(ctx context.Context, r *wherryv1.SetStandbyRequest) (*wherryv1.SetStandbyResponse, error) {
	if _, err := s.master(ctx, "change the roles of members"); err != nil {
		return nil, err
	}
	if r.GetId() == "" {
		return nil, apierr.Required("id")
	}
	ctx, cancel := context.WithTimeout(ctx, enterTimeout)
	defer cancel()
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	members := s.cfg.Members.Members()
	i := slices.IndexFunc(members, func(m raftstore.Member) bool { return m.ID == r.GetId() })
	id, revision, err := record.Read[identity](snap, identityKey(pki.Member, MemberName(r.GetId())))
	if err != nil {
		return nil, err
	} else if i < 0 || id.Member != r.GetId() {
		return nil, apierr.NotFound("members", r.GetId())
	}
	if err := s.roster.mayChangeRole(ctx, members[i], r.GetStandby()); err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		return &wherryv1.SetStandbyResponse{}, nil
	}
	if r.GetStandby() {
		if err := s.roster.stepDown(ctx, r.GetId()); err != nil {
			return nil, err
		}
	}
	id.Standby = r.GetStandby()
	if _, err := s.identities.note(ctx, id, revision); err != nil {
		return nil, err
	}
	if id.Standby {
		err = s.cfg.Members.DemoteMember(ctx, id.Member)
	} else {
		err = s.cfg.Members.AddMember(ctx, id.Member, members[i].Address)
	}
	if err != nil {
		return nil, err
	}
	s.cfg.Log.Info("role of a member changed", "member", id.Member, "standby", id.Standby)
	return &wherryv1.SetStandbyResponse{}, nil
}

// mayChangeRole returns an error if the cluster could not continue after a member has become the standby, or a voter.
func (r *roster) mayChangeRole(ctx context.Context, m raftstore.Member, standby bool) error {
	if standby {
		if err := checkStandby(r.members, pki.Member, MemberName(m.ID)); err != nil {
			return err
		}
		return r.removable(ctx, m.ID)
	}
	if !r.reachable(ctx, decideTimeout, m.ID, m.Address) {
		return apierr.FailedPrecondition(fmt.Errorf("member %s does not answer, and with its vote the cluster might have no majority: "+
			"start controld there first", m.ID), unreachable(m.ID))
	}
	return nil
}
