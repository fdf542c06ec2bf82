package cluster_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// podToken creates a pod on a node, and returns a function that issues its tokens.
func (b *bed) podToken(accounts *authn.Accounts, node string) func() string {
	ctx := b.t.Context()
	admin := b.api.As(api.User{Name: pki.AdminUser, Groups: []string{pki.MastersGroup}})
	meta := metav1.ObjectMeta{Namespace: "default", Name: node}
	account := must(admin.Create(ctx, &corev1.ServiceAccount{ObjectMeta: meta})).(*corev1.ServiceAccount)
	must(admin.Create(ctx, &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{
		NodeName: node, ServiceAccountName: account.Name, Containers: []corev1.Container{{Name: "agent", Image: "agent:1"}},
	}}))
	return func() string {
		r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
			ExpirationSeconds: new(int64(3607)), BoundObjectRef: &authenticationv1.BoundObjectReference{Kind: "Pod", Name: meta.Name},
		}}
		if err := accounts.Issue(must(b.store.Snapshot(ctx, store.At{})), account, r); err != nil {
			b.t.Fatal(err)
		}
		return r.Status.Token
	}
}

func TestTokensEndWithTheKeyOfTheirNode(t *testing.T) {
	b := newBed(t)
	ctx := t.Context()
	accounts := authn.NewAccounts(authn.AccountsConfig{State: b.store, Issuer: "https://cluster.example", NodeKey: cluster.NodeKey})
	if err := accounts.MaintainKeys(ctx, b.store); err != nil {
		t.Fatal(err)
	}
	issue := map[string]func() string{}
	tokens := map[string]string{}
	keys := map[string]string{}
	for _, name := range []string{"replaced", "removed", "revoked", "other"} {
		keys[name] = b.joinNode(b.token(node, 0), name).self.Key
		issue[name] = b.podToken(accounts, name)
		tokens[name] = issue[name]()
	}

	replace := b.replacing(node, "replaced")
	must(b.join(replace, newJoiner(replace, node, "replaced")))
	tokens["successor"] = issue["replaced"]()
	must(b.store.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Delete, Key: api.Key{Resource: "nodes", Name: "removed"}}}}))
	tokens["issued without a Node"] = issue["removed"]()
	must(b.admin().RemoveNode(ctx, &wherryv1.RemoveNodeRequest{Name: "removed"}))
	takeover := must(cluster.Revoke([]cluster.LocalNode{{Name: "revoked", Key: keys["revoked"]}}))
	must(b.store.Commit(ctx, store.Command{Changes: takeover}))

	for name, token := range tokens {
		valid := name == "other" || name == "successor"
		if _, err := accounts.User(ctx, token); (err == nil) != valid {
			t.Errorf("%s: a request: %v, want valid = %t", name, err, valid)
		}
		if err := accounts.StillValid(token); (err == nil) != valid {
			t.Errorf("%s: an open stream: %v, want valid = %t", name, err, valid)
		}
	}
}

// tokenServer returns an API server that issues tokens, and follows the bed's clock.
func (b *bed) tokenServer() (*apiserver.Server, *authn.Accounts) {
	config := authn.AccountsConfig{State: b.store, Issuer: "https://a.test", NodeKey: cluster.NodeKey, Now: b.clock.Now}
	accounts := authn.NewAccounts(config)
	if err := accounts.MaintainKeys(b.t.Context(), b.store); err != nil {
		b.t.Fatal(err)
	}
	return apiserver.New(apiserver.Config{Store: b.store, Codec: b.api.Codec(), Tokens: accounts, Now: b.clock.Now}), accounts
}

func TestRequestInFlightGivesAReplacedNodeNoToken(t *testing.T) {
	b := newBed(t)
	ctx := t.Context()
	server, accounts := b.tokenServer()
	certificate := b.joinNode(b.token(node, 0), "n").self.Certificate
	b.podToken(accounts, "n")
	user := must(b.users.User(ctx, &tls.ConnectionState{PeerCertificates: []*x509.Certificate{certificate}}, ""))
	pod := must(b.store.Snapshot(ctx, store.At{})).Lookup(api.Key{Resource: "pods", Namespace: "default", Name: "n"})
	request := func() error {
		r := &authenticationv1.TokenRequest{}
		r.Spec.BoundObjectRef = &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: "n", UID: pod.GetUID()}
		at := api.Target{Version: "v1", Resource: "serviceaccounts", Namespace: "default", Name: "n", Subresource: "token"}
		_, err := server.Create(ctx, user, at, r, api.WriteOptions{})
		return err
	}
	if err := request(); err != nil {
		t.Fatal(err)
	}
	replace := b.replacing(node, "n")
	must(b.join(replace, newJoiner(replace, node, "n")))
	if err := request(); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("after the replacement, the request gives %v, want Unauthorized", err)
	}
}

func TestRepeatedDeletionRevivesNoToken(t *testing.T) {
	b := newBed(t)
	server, accounts := b.tokenServer()
	b.joinNode(b.token(node, 0), "n")
	token := b.podToken(accounts, "n")()
	asNode := server.As(api.User{Name: "system:node:n", Groups: []string{pki.NodesGroup}})
	pod := api.Key{Resource: "pods", Namespace: "default", Name: "n"}
	for _, grace := range []int64{30, 29} {
		b.clock.Add(time.Hour)
		if err := asNode.Delete(t.Context(), pod, *metav1.NewDeleteOptions(grace)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := accounts.User(t.Context(), token); !strings.Contains(fmt.Sprint(err), "has been deleted") {
		t.Errorf("an hour after its pod's first deletion, the token gives %v, want an error about the deletion", err)
	}
}
