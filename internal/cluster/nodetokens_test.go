package cluster_test

import (
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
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
