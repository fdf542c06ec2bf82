package authn_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// TestTokenKeysLife checks that a replaced key is accepted for exactly as long as its tokens can
// live, and that the number of keys is limited.
func TestTokenKeysLife(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	s := store.NewLocal(api.NewCodec(api.NewKinds(), 0))
	a := authn.NewAccounts(authn.AccountsConfig{State: s, Issuer: "https://issuer", Now: func() time.Time { return now }})
	accepted := func() int {
		t.Helper()
		if err := a.MaintainKeys(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		jwks, err := a.JWKS(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return strings.Count(string(jwks), `"kid"`)
	}
	if n := accepted(); n != 1 {
		t.Fatalf("a new cluster has %d keys", n)
	}
	id, n, err := a.RotateKeys(t.Context(), s)
	if err != nil || id == "" || n != 2 {
		t.Fatalf("%q, %d, %v", id, n, err)
	}
	for _, c := range []struct {
		after time.Duration
		want  int
	}{{0, 2}, {365 * 24 * time.Hour, 2}, {48 * time.Hour, 1}} {
		now = now.Add(c.after)
		if n := accepted(); n != c.want {
			t.Errorf("%s: %d keys, want %d", now, n, c.want)
		}
	}
	signs, _, err := a.RotateKeys(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	if id, n, err := a.ForgetKeys(t.Context(), s); err != nil || id != signs || n != 1 || a.SigningKey() != signs || accepted() != 1 {
		t.Errorf("the signing key is %q of %d keys, %v; want only %q", id, n, err, signs)
	}
	for {
		_, n, err = a.RotateKeys(t.Context(), s)
		if err != nil {
			break
		}
		if n > 100 {
			t.Fatal("the number of keys is not limited")
		}
	}
	if !errors.Is(err, apierr.ErrConflict) || !strings.Contains(err.Error(), "rotate again after") {
		t.Error(err)
	}
}

// alone is a replica that cannot reach the other members.
type alone struct{ *store.Local }

func (a alone) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if at.Level == store.Linearizable {
		return nil, apierr.Unavailable("no leader")
	}
	return a.Local.Snapshot(ctx, at)
}

// TestTokenOfAnAccountThatMayBeThere checks that a lagging, isolated replica does not report a
// token as invalid.
func TestTokenOfAnAccountThatMayBeThere(t *testing.T) {
	s := store.NewLocal(api.NewCodec(api.NewKinds(), 0))
	cfg := authn.AccountsConfig{State: s, Issuer: "https://issuer"}
	a := authn.NewAccounts(cfg)
	if err := a.MaintainKeys(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	snap, err := s.Snapshot(t.Context(), store.At{})
	if err != nil {
		t.Fatal(err)
	}
	hour := int64(3600)
	r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: &hour}}
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "app", UID: "1"}}
	if err := a.Issue(snap, account, r); err != nil {
		t.Fatal(err)
	}
	if _, err := a.User(t.Context(), r.Status.Token); err == nil || errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("the token of a missing account: %v", err)
	}
	cfg.State = alone{s}
	if _, err := authn.NewAccounts(cfg).User(t.Context(), r.Status.Token); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("the token of an unknown account without a quorum: %v, want Unavailable", err)
	}
}
