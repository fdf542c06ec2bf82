package cluster_test

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestUpgrade(t *testing.T) {
	testkit.AddLevel(t)
	b := newBed(t)
	const c2 = "192.0.2.2:7443"
	b.raft.members = append(b.raft.members, raftstore.Member{ID: "c2-0", Address: c2, Voter: true})
	newest, old := uint32(level.Newest), uint32(level.Base)
	root := b.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}})
	n1, err := root.Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
	if err != nil {
		t.Fatal(err)
	}
	show := func() *wherryv1.GetVersionsResponse {
		t.Helper()
		r, err := b.admin().GetVersions(t.Context(), &wherryv1.GetVersionsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	refused := func(names ...string) {
		t.Helper()
		_, err := b.admin().FinishUpgrade(t.Context(), &wherryv1.FinishUpgradeRequest{})
		if !errors.Is(err, apierr.ErrFailedPrecondition) {
			t.Fatalf("finished: %v", err)
		}
		for _, name := range names {
			if !strings.Contains(err.Error(), name) {
				t.Errorf("refused with %q, want %q in it", err, name)
			}
		}
		if got := show(); got.GetLevel() != int32(old) || got.GetPossibleLevel() != int32(old) {
			t.Errorf("level %d, possible %d; want %d", got.GetLevel(), got.GetPossibleLevel(), old)
		}
	}
	refused("member c2-0 does not respond", "node n1 supports only level 1")
	b.raft.versions = map[string]*internalv1.VersionResponse{c2: {Level: old, DataLevel: old}}
	refused("member c2-0 supports only level 1", "node n1 supports only level 1")
	b.raft.versions = map[string]*internalv1.VersionResponse{c2: {Version: "v2", Level: newest, DataLevel: newest}}
	refused("node n1 supports only level 1")

	upgraded := n1.DeepCopyObject().(*corev1.Node)
	metav1.SetMetaDataAnnotation(&upgraded.ObjectMeta, level.Annotation, level.Newest.String())
	if _, err := root.Update(t.Context(), upgraded); err != nil {
		t.Fatal(err)
	}
	if got := show(); got.GetLevel() != int32(old) || got.GetPossibleLevel() != int32(newest) {
		t.Errorf("level %d, possible %d; want %d and %d", got.GetLevel(), got.GetPossibleLevel(), old, newest)
	}
	for range 2 { // the second time there is nothing left to do
		r, err := b.admin().FinishUpgrade(t.Context(), &wherryv1.FinishUpgradeRequest{})
		if err != nil || r.GetLevel() != int32(newest) {
			t.Fatalf("finished: %v, %v", r, err)
		}
	}
	// Older programs stay out from now on.
	token := b.token(node, 0)
	j := newJoiner(token, node, "n2")
	if _, err := b.join(token, j); !errors.Is(err, apierr.ErrConflict) || !strings.Contains(err.Error(), "this version is too old") {
		t.Errorf("an older node joined: %v", err)
	}
	j.req.Level = newest
	if r, err := b.join(token, j); err != nil || r.GetLevel() != newest {
		t.Errorf("a node joined: %v, %v", r, err)
	}
	member := b.as(pki.MemberRequest("c3", []string{"c3"}, nil))
	if _, err := member.GetVersions(t.Context(), &wherryv1.GetVersionsRequest{}); !errors.Is(err, apierr.ErrForbidden) &&
		!errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("a member may finish the upgrade: %v", err)
	}
}
