package cluster_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/store"
)

func TestUnlistedMachinesCanBeRemoved(t *testing.T) {
	b := newBed(t)
	unlisted := func() []cluster.UnlistedMachine {
		snap := must(b.store.Snapshot(t.Context(), store.At{}))
		return must(cluster.UnlistedMachines(snap, func(name string) bool { return name == "c1" }))
	}
	forNodes := b.token(node, 0)
	forMembers := b.token(asMember, 0)
	joined := b.clock.Now()
	id := must(b.join(forMembers, newJoiner(forMembers, asMember, "c2"))).GetMemberId()
	must(b.join(forNodes, newJoiner(forNodes, node, "n1")))
	b.clock.Add(time.Minute)
	must(b.join(forNodes, newJoiner(forNodes, node, "n1"))) // a new key must not renew the time

	want := []cluster.UnlistedMachine{{Name: "c2", MemberID: id, Joined: joined}, {Name: "n1", Joined: joined}}
	if diff := cmp.Diff(want, unlisted()); diff != "" {
		t.Errorf("after the joins (-want +got):\n%s", diff)
	}

	must(b.admin().RemoveMember(t.Context(), &wherryv1.RemoveMemberRequest{Id: id}))
	must(b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"}))
	if got := unlisted(); len(got) > 0 {
		t.Errorf("after the removals, the unlisted machines are %v", got)
	}
}
