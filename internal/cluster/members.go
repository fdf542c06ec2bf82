package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// askTimeout is the time limit for a member to answer a reachability check.
	askTimeout = time.Second
	// decideTimeout is the time limit for checks that must not mistake a busy member for a lost
	// member: otherwise another machine could take over its name, or the majority would be
	// considered lost.
	decideTimeout = 5 * time.Second
	// enterTimeout is how long one call waits for a new member to catch up; the member
	// then calls again.
	enterTimeout = time.Minute
)

// Enter implements internalv1.MembershipServer.
func (s *Server) Enter(ctx context.Context, r *internalv1.EnterRequest) (*internalv1.EnterResponse, error) {
	p, err := s.cfg.Peer(ctx)
	if err != nil {
		return nil, apierr.New(apierr.ErrUnauthorized, "%w", err)
	}
	if p.Role != pki.Member {
		return nil, apierr.Forbidden("", "", errors.New("only a machine that has joined the cluster can become a member"))
	}
	if err := checkAddress(r.GetAddress()); err != nil {
		return nil, err
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	if err := checkLevel(snap, r.GetLevel()); err != nil {
		return nil, err
	}
	id, revision, err := record.Read[identity](snap, identityKey(pki.Member, p.Name))
	if err != nil {
		return nil, err
	}
	if revision == 0 || id.Key != p.Key {
		return nil, apierr.New(apierr.ErrUnauthorized, "%w; run `controld leave` there and join again", pki.ErrRemoved)
	}
	ctx, cancel := context.WithTimeout(ctx, enterTimeout)
	defer cancel()
	if newID := r.GetMemberId(); newID != "" && newID != id.Member {
		if !strings.HasPrefix(newID, p.Name+"-") {
			return nil, apierr.BadRequest("member id %q: must begin with the member's name, %s-", newID, p.Name)
		}
		s.cfg.Log.Warn("a member lost its data and is being rebuilt", "name", p.Name, "was", id.Member, "member", newID)
		id.Replaces = append(id.Replaces, id.Member)
		id.Member = newID
		if revision, err = s.identities.note(ctx, id, revision); err != nil {
			return nil, err
		}
	}
	for _, old := range id.Replaces {
		if err := s.cfg.Members.RemoveMember(ctx, old); err != nil {
			return nil, err
		}
	}
	add := s.cfg.Members.AddMember
	if id.Standby {
		add = s.cfg.Members.AddNonvoter
	}
	if err := add(ctx, id.Member, r.GetAddress()); err != nil {
		return nil, err
	}
	if len(id.Replaces) > 0 {
		s.cfg.Log.Info("member replaced", "name", p.Name, "was", id.Replaces, "member", id.Member)
		id.Replaces = nil
		if _, err := s.identities.note(ctx, id, revision); err != nil {
			return nil, err
		}
	}
	s.cfg.Log.Info("member added", "member", id.Member, "address", r.GetAddress())
	return &internalv1.EnterResponse{}, nil
}

// identityStore changes the pinned keys of members, nodes and users.
type identityStore struct {
	store   store.Store
	keyring *Keyring
	members Members

	mu      sync.Mutex
	removed []string // keys of removed members
}

// note stores a member's identity.
func (s *identityStore) note(ctx context.Context, id identity, revision uint64) (uint64, error) {
	write, err := record.Put(identityKey(pki.Member, id.Name), id, store.Cond{Revision: revision})
	if err != nil {
		return 0, err
	}
	return s.store.Commit(ctx, store.Command{Changes: []store.Change{write}})
}

// ListMembers implements wherryv1.ClusterServer.
func (s *Server) ListMembers(ctx context.Context, _ *wherryv1.ListMembersRequest) (*wherryv1.ListMembersResponse, error) {
	if _, err := s.master(ctx, "list the members"); err != nil {
		return nil, err
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	names, err := memberNames(snap)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.ListMembersResponse{Revision: int64(s.cfg.Members.Revision())}
	var asked sync.WaitGroup
	for _, m := range s.cfg.Members.Members() {
		member := &wherryv1.Member{Id: m.ID, Name: names[m.ID].Name, Address: m.Address, Leader: m.Leader,
			Voter: m.Voter, Standby: !m.Voter && names[m.ID].Standby, Replaces: strings.Join(names[m.ID].Replaces, ",")}
		resp.Members = append(resp.Members, member)
		asked.Go(func() { member.Reachable = s.roster.reachable(ctx, askTimeout, m.ID, m.Address) })
		asked.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, askTimeout)
			defer cancel()
			member.LeadsLast = s.survey.versionOf(ctx, m.ID, m.Address).GetLeadsLast()
		})
	}
	asked.Wait()
	return resp, nil
}

// Answering returns the host:port of the members that are reachable now.
func (s *Server) Answering(ctx context.Context) []string {
	all := s.cfg.Members.Members()
	there := make([]bool, len(all))
	var asked sync.WaitGroup
	for i, m := range all {
		asked.Go(func() { there[i] = s.roster.reachable(ctx, askTimeout, m.ID, m.Address) })
	}
	asked.Wait()
	var out []string
	for i, m := range all {
		if there[i] {
			out = append(out, m.Address)
		}
	}
	return out
}

// roster finds out which members answer, and which may or must leave Raft.
type roster struct {
	store   store.Store
	members Members
	self    string
	ask     func(ctx context.Context, address string) error
	log     *slog.Logger
}

// answers reports whether a member is reachable at the address that Raft lists for it.
func (r *roster) answers(ctx context.Context, id string) (address string, yes bool) {
	for _, m := range r.members.Members() {
		if m.ID == id {
			return m.Address, r.reachable(ctx, decideTimeout, m.ID, m.Address)
		}
	}
	return "", false
}

func (r *roster) reachable(ctx context.Context, within time.Duration, id, address string) bool {
	if id == r.self {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return r.ask(ctx, address) == nil
}

// MemberKeys returns the pinned keys of all members, for [Pins.Remember].
func (s *Server) MemberKeys(ctx context.Context) ([]string, error) {
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	members, err := memberNames(snap)
	if err != nil {
		return nil, err
	}
	var keys []string
	for _, m := range members {
		keys = append(keys, m.Key)
	}
	slices.Sort(keys)
	return keys, nil
}

// memberNames returns the members' identities by member ID.
func memberNames(snap *store.Snapshot) (map[string]identity, error) {
	out := map[string]identity{}
	for r := range snap.Scan(identities, "", api.Key{}) {
		if !strings.HasPrefix(r.Name, string(pki.Member)+":") {
			continue
		}
		id, err := record.Decode[identity](r)
		if err != nil {
			return nil, err
		}
		out[id.Member] = id
	}
	return out, nil
}

// RemoveMember implements wherryv1.ClusterServer. It removes the pinned key first, so
// that the member cannot enter again on its own. If it fails half way, calling it again
// resumes the removal.
func (s *Server) RemoveMember(ctx context.Context, r *wherryv1.RemoveMemberRequest) (*wherryv1.RemoveMemberResponse, error) {
	if _, err := s.master(ctx, "remove members"); err != nil {
		return nil, err
	}
	if r.GetId() == "" {
		return nil, apierr.Required("id")
	}
	if err := s.roster.removable(ctx, r.GetId()); err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		return &wherryv1.RemoveMemberResponse{}, s.identities.unpin(ctx, r.GetId(), true)
	}
	if err := s.roster.stepDown(ctx, r.GetId()); err != nil {
		return nil, err
	}
	if err := s.identities.unpin(ctx, r.GetId(), false); err != nil {
		return nil, err
	}
	if r.GetId() == s.cfg.Self {
		// The other members now reject this member's key, so the leader completes the removal.
		s.cfg.Log.Warn("this member was removed from the cluster", "member", r.GetId())
		return &wherryv1.RemoveMemberResponse{}, nil
	}
	if err := s.cfg.Members.RemoveMember(ctx, r.GetId()); err != nil {
		return nil, err
	}
	s.cfg.Log.Info("member removed", "member", r.GetId())
	return &wherryv1.RemoveMemberResponse{}, nil
}

// removable returns an error if removing the member would leave no member or no
// majority.
func (r *roster) removable(ctx context.Context, id string) error {
	all := r.members.Members()
	var votes bool
	var rest, answer int
	var missing []string
	var violations []apierr.Violation
	for _, m := range all {
		if m.ID == id {
			votes = m.Voter
			continue
		}
		if !m.Voter {
			continue
		}
		rest++
		if r.reachable(ctx, decideTimeout, m.ID, m.Address) {
			answer++
		} else {
			missing = append(missing, m.ID)
			violations = append(violations, unreachable(m.ID))
		}
	}
	switch {
	case rest == 0:
		return raftstore.LastVoter(id)
	case votes && answer <= rest/2:
		return apierr.FailedPrecondition(fmt.Errorf(
			"without %s, only %d of %d members would be reachable, which is not a majority, "+
				"and the cluster would stop accepting writes: repair or remove %s first",
			id, answer, rest, strings.Join(missing, ", ")), violations...)
	}
	return nil
}

func unreachable(id string) apierr.Violation {
	return apierr.Violation{Type: "MEMBER_UNREACHABLE", Subject: "members/" + id, Description: "member " + id + " does not respond"}
}

// stepDown transfers leadership if the member with an ID leads.
func (r *roster) stepDown(ctx context.Context, id string) error {
	if slices.ContainsFunc(r.members.Members(), func(m raftstore.Member) bool { return m.ID == id && m.Leader }) {
		return r.members.TransferLeadership(ctx, "")
	}
	return nil
}

// unpin deletes a member's pinned key and marks the key as removed. With validateOnly it changes nothing.
func (s *identityStore) unpin(ctx context.Context, id string, validateOnly bool) error {
	for range joinTries {
		snap, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
		if err != nil {
			return err
		}
		all, err := memberNames(snap)
		if err != nil {
			return err
		}
		m, ok := all[id]
		if !ok {
			return s.unknown(id)
		}
		key := identityKey(pki.Member, m.Name)
		now, _ := snap.Get(key)
		mark, err := record.Put(removedKey(m.Key), removed{pki.Member, m.Name}, store.Cond{})
		if err != nil {
			return err
		}
		// Later writes are sealed with a key that the removed member never had.
		keys, err := s.keyring.rotate(snap, m.Key)
		if err != nil || validateOnly {
			return err
		}
		changes := []store.Change{{Op: store.Delete, Key: key, If: store.Cond{Revision: now.Revision}}, mark, keys}
		_, err = s.store.Commit(ctx, store.Command{Changes: changes})
		var lost *store.CompareError
		if !errors.As(err, &lost) {
			return err
		}
	}
	return apierr.ServerTimeout("members", "remove", 0)
}

// maxRemoved limits how many keys of removed members are sent to nodes.
const maxRemoved = 256

// Removed returns the keys of removed members, oldest removal first. Nodes refuse these keys.
// [Server.FollowIdentities] keeps the list up to date.
func (s *Server) Removed() []string { return s.identities.removedKeys() }

func (s *identityStore) removedKeys() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removed
}

// readRemoved updates the result of Removed.
func (s *identityStore) readRemoved(ctx context.Context) error {
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	var marks []*api.Record
	for r := range snap.Scan(identities, "", removedKey("")) {
		m, err := record.Decode[removed](r)
		if err != nil {
			return err
		}
		if m.Role != pki.Node {
			marks = append(marks, r)
		}
	}
	slices.SortFunc(marks, func(a, b *api.Record) int { return cmp.Compare(a.Revision, b.Revision) })
	var keys []string
	for _, r := range marks[max(0, len(marks)-maxRemoved):] {
		keys = append(keys, strings.TrimPrefix(r.Name, removedKey("").Name))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removed = keys
	return nil
}

// unknown returns an error if neither the identities nor Raft contain the ID.
func (s *identityStore) unknown(id string) error {
	for _, m := range s.members.Members() {
		if m.ID == id {
			return nil
		}
	}
	return apierr.NotFound("members", id)
}

// TransferLeadership implements wherryv1.ClusterServer.
func (s *Server) TransferLeadership(
	ctx context.Context, r *wherryv1.TransferLeadershipRequest,
) (*wherryv1.TransferLeadershipResponse, error) {
	if _, err := s.master(ctx, "transfer leadership"); err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		return &wherryv1.TransferLeadershipResponse{}, s.survey.checkTransfer(ctx, r.GetId())
	}
	if err := s.cfg.Members.TransferLeadership(ctx, r.GetId()); err != nil {
		return nil, err
	}
	return &wherryv1.TransferLeadershipResponse{}, nil
}

// checkTransfer returns the error with which the leader would refuse to hand over to a member.
func (s *versionSurvey) checkTransfer(ctx context.Context, id string) error {
	if _, err := s.store.Snapshot(ctx, store.At{Level: store.Linearizable}); err != nil { // there is no leader
		return err
	}
	t := raftstore.Transfer{To: id, Members: s.members.Members()}
	var leader, successor *internalv1.VersionResponse
	for _, m := range t.Members {
		if m.Leader {
			leader = s.versionOf(ctx, m.ID, m.Address)
		}
		if m.ID == id {
			successor = s.versionOf(ctx, m.ID, m.Address)
		}
	}
	t.Away = successor == nil
	t.Returns = successor.GetLeadsLast() && !leader.GetLeadsLast()
	return t.Check()
}
