package cluster_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

type caughtUp struct{ store.Reader }

func (caughtUp) CaughtUp() bool { return true }

// restarted is a replica that has loaded its last snapshot, and finds no leader.
type restarted struct{ store.Reader }

func (restarted) CaughtUp() bool { return false }

func (r restarted) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if at.Level != store.Any {
		return nil, apierr.Unavailable("no leader")
	}
	return r.Reader.Snapshot(ctx, at)
}

// The member in the snapshot may have been removed since, and the CA replaced.
func TestRestartedMemberTrustsNoKeyOfItsSnapshot(t *testing.T) {
	b := newBed(t)
	var pins cluster.Pins
	pins.Use(restarted{b.store})
	member := b.keys.Self()
	if err := pins.Check(member); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("the member at the API: got %v, want Unavailable", err)
	}

	member.Former = true
	if err := pins.CheckRaft(member); !errors.Is(err, pki.ErrPinned) {
		t.Errorf("the member in Raft, with the old CA: got %v, want ErrPinned", err)
	}
	pins.Remember([]string{member.Key})
	if err := pins.CheckRaft(member); err != nil {
		t.Errorf("a remaining member in Raft, with the old CA: %v", err)
	}
	if err := pins.Check(member); err != nil {
		t.Errorf("a remaining member at the API: %v", err)
	}

	adopted := must(pki.NewAuthority("new", time.Now()))
	verifier := pki.NewVerifier(adopted.Certificate(), pins.Check, time.Now)
	pins.Follow(verifier)
	if !verifier.CAs(true).Certificate().Equal(adopted.Certificate()) {
		t.Error("the verifier uses the snapshot's CA, want the CA that the member had adopted")
	}
}
