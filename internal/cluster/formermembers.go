package cluster

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/internal/store"
)

// formerMembersEvery is how often members are compared with identities when the identities do
// not change.
const formerMembersEvery = 30 * time.Second

// RemoveFormerMembers removes members without an identity from Raft. A member lacks its identity if
// it was asked to remove itself, or if its removal was interrupted. RemoveFormerMembers also takes
// the label of the control plane from their nodes, and taints the node of a voter after a takeover. It
// runs on the leader until ctx ends.
func (s *Server) RemoveFormerMembers(ctx context.Context) error {
	for ctx.Err() == nil {
		from, err := s.roster.removeFormerMembers(ctx)
		if err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("removed member is still in the Raft configuration; retrying", "err", err)
		}
		if err := s.marker.unlabelFormerMembers(ctx); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("remove the label of a former member's node failed; retrying", "err", err)
		}
		pause := formerMembersEvery
		if err := s.marker.taintRevokedNodes(ctx); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("update the taint of a former voter's node failed; retrying", "err", err)
			pause = followRetry
		}
		s.roster.awaitIdentities(ctx, from, pause)
	}
	return nil
}

// removeFormerMembers makes one pass and returns the revision of the identities that it read. It
// lists the members before it reads the identities: a member has an identity before it enters, so a
// new member is never mistaken for a former member.
func (r *roster) removeFormerMembers(ctx context.Context) (uint64, error) {
	members := r.members.Members()
	snap, err := r.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return 0, err
	}
	known, err := memberNames(snap)
	if err != nil {
		return snap.Revision(), err
	}
	stays := map[string]bool{}
	for id, m := range known {
		stays[id] = true
		for _, old := range m.Replaces { // removed when the new one enters
			stays[old] = true
		}
	}
	for _, m := range members {
		if stays[m.ID] || m.ID == r.self {
			continue
		}
		if err := r.members.RemoveMember(ctx, m.ID); err != nil {
			return snap.Revision(), err
		}
		r.log.Info("member without an identity removed from the Raft configuration", "member", m.ID)
	}
	return snap.Revision(), nil
}

// awaitIdentities waits until an identity changes, for at most limit.
func (r *roster) awaitIdentities(ctx context.Context, from uint64, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	w, err := r.store.Watch(ctx, store.Filter{Resource: identities}, from)
	if err != nil {
		<-ctx.Done()
		return
	}
	defer w.Stop()
	if _, _, err := w.Next(ctx); err != nil {
		<-ctx.Done()
	}
}
