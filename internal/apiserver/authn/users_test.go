package authn_test

import (
	"context"
	"errors"
	"testing"
	"time"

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
