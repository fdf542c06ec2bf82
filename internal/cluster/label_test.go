package cluster_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

func TestLabelOfTheControlPlane(t *testing.T) {
	const label = "node-role.kubernetes.io/control-plane"
	b := newBed(t)
	token := b.token(asMember, 0)
	id := must(b.join(token, newJoiner(token, asMember, "c2"))).GetMemberId()
	for _, meta := range []metav1.ObjectMeta{{Name: "c1"}, {Name: "c2"}, {Name: "by-hand", Labels: map[string]string{label: "true"}}} {
		must(b.api.As(testcluster.Admin).Create(t.Context(), &corev1.Node{ObjectMeta: meta}))
	}
	labeled := func(node string) bool { return metav1.HasLabel(b.node(node).ObjectMeta, label) }
	await := func(node string, want bool) {
		t.Helper()
		testkit.Eventually(t, 5*time.Minute, func() error {
			if labeled(node) != want {
				return errors.New("the label of " + node + " has not changed")
			}
			return nil
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	c2 := cluster.New(cluster.Config{
		Store: b.store, Members: b.raft, Self: id, Log: slog.New(slog.DiscardHandler),
		As: func(u api.User) cluster.APIWriter { return b.api.As(u) },
	})
	onlyC2IsLocal := func(_ context.Context, node string) bool { return node == "c2" }

	running.Go(func() { _ = c2.LabelNode(ctx, onlyC2IsLocal) })
	if err := b.server.LabelNode(ctx, onlyC2IsLocal); err != nil || labeled("c1") {
		t.Errorf("a node on another machine has got the label by its name: %v", err)
	}
	await("c2", true)

	running.Go(func() { _ = b.server.RemoveFormerMembers(ctx) })
	if err := b.raft.AddMember(ctx, id, id); err != nil {
		t.Fatal(err)
	}
	b.raft.answers("127.0.0.1:1")
	must(b.admin().RemoveMember(ctx, &wherryv1.RemoveMemberRequest{Id: id}))
	await("c2", false)
	if !labeled("by-hand") {
		t.Error("the label that an administrator has set is gone")
	}

	if err := c2.LabelNodeOnce(ctx, "c2"); err != nil || labeled("c2") {
		t.Errorf("a removed member has labeled its node again: %v", err)
	}
}
