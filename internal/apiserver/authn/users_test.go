package authn_test

import (
	"context"
	"errors"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// storeWithUser returns a store with the local user ann, and ann's token.
func storeWithUser(t *testing.T) (*store.Local, string) {
	s := store.NewLocal(api.NewCodec(kinds.Table(), 0))
	token, change, err := authn.LocalUser{Name: "ann"}.Issue()
	if err == nil {
		_, err = s.Commit(t.Context(), store.Command{Changes: []store.Change{change}})
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, token
}

func TestMemberWithoutMajorityAcceptsNoLocalUser(t *testing.T) {
	s, token := storeWithUser(t)
	if _, err := authn.NewAccounts(authn.AccountsConfig{State: alone{s}}).User(t.Context(), token); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("got %v, want an error of the kind Unavailable", err)
	}
}

// TestRevocationDuringAuthentication revokes a user after its token was accepted, and before its request is tied to the token.
func TestRevocationDuringAuthentication(t *testing.T) {
	s, token := storeWithUser(t)
	accounts := authn.NewAccounts(authn.AccountsConfig{State: s})
	var a *authn.Authenticator
	revoke := func(ctx context.Context, token string) (api.User, error) {
		u, err := accounts.User(ctx, token)
		_, failed := s.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Delete, Key: authn.LocalUserKey("ann")}}})
		if err != nil || failed != nil {
			t.Fatal(err, failed)
		}
		a.Recheck()
		return u, nil
	}
	a = authn.New(authn.Config{Verifier: answer{}, Token: revoke, StillValid: accounts.StillValid})
	ctx, release := a.Hold(t.Context(), nil)
	defer release()
	if _, err := a.User(ctx, nil, "Bearer "+token); !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("the request continues: %v", err)
	}
}

func TestStreamEndsWithItsToken(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		expires := map[string]time.Time{"provider": time.Now().Add(5 * time.Minute)}
		a := authn.New(authn.Config{
			StillValid: func(string) error { return nil },
			Token: func(_ context.Context, token string) (api.User, error) {
				return api.User{Name: "ann", Expires: expires[token]}, nil
			},
		})
		hold := func(token string) context.Context {
			ctx, release := a.Hold(t.Context(), nil)
			t.Cleanup(release)
			if _, err := a.User(ctx, nil, "Bearer "+token); err != nil {
				t.Fatal(err)
			}
			return ctx
		}
		began, person, account := time.Now(), hold("provider"), hold("account")
		select {
		case <-person.Done():
		case <-time.After(24 * time.Hour):
		}
		err := authn.Revoked(person)
		if !errors.Is(err, apierr.ErrUnauthorized) || time.Since(began) != 5*time.Minute || account.Err() != nil {
			t.Errorf("after %v: %v; the other stream: %v", time.Since(began), err, account.Err())
		}
	})
}

func TestStreamEndsWithItsTokenKey(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const user = "system:serviceaccount:demo:app"
	static, err := authn.ReadTokens(tokenFile(t, "abc,"+user+",7\n"))
	check(err)
	s := store.NewLocal(api.NewCodec(api.NewKinds(), 0))
	accounts := authn.NewAccounts(authn.AccountsConfig{State: s, Issuer: "https://issuer", Static: static})
	check(accounts.MaintainKeys(t.Context(), s))
	accept := func(context.Context, string) (api.User, error) { return api.User{Name: user}, nil }
	a := authn.New(authn.Config{Verifier: answer{}, Token: accept, StillValid: accounts.StillValid})
	open := func() (streams []context.Context) {
		r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(600))}}
		check(accounts.Issue(s.Mem().Snapshot(), &corev1.ServiceAccount{}, r))
		ofSecret, err := accounts.ForSecret(s.Mem().Snapshot(), &corev1.ServiceAccount{}, "token")
		check(err)
		for _, token := range []string{r.Status.Token, ofSecret} {
			ctx, release := a.Hold(t.Context(), nil)
			t.Cleanup(release)
			_, err := a.User(ctx, nil, "Bearer "+token)
			check(err)
			streams = append(streams, ctx)
		}
		return streams
	}
	expect := func(key string, streams []context.Context, ended bool) {
		a.Recheck()
		for i, ctx := range streams {
			if err := authn.Revoked(ctx); (err != nil) != ended {
				t.Errorf("stream %d of the %s key: %v, want ended: %v", i, key, err, ended)
			}
		}
	}
	old := open()
	_, _, err = accounts.RotateKeys(t.Context(), s)
	check(err)
	expect("replaced", old, false)
	current := open()
	_, _, err = accounts.ForgetKeys(t.Context(), s)
	check(err)
	expect("deleted", old, true)
	expect("new", current, false)
	check(accounts.StillValid("abc"))
}
