package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// relayServer makes a server that leads or follows, called by user u.
func relayServer(leads bool, u api.User) *Server {
	return New(Config{
		Leader: func() bool { return leads }, Heartbeat: func() time.Duration { return time.Second }, Log: slog.New(slog.DiscardHandler),
		Identify: func(context.Context) (api.User, error) { return u, nil },
	})
}

func TestNodesThatReachOnlyAFollowerAreHeardOf(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		leader := relayServer(true, api.User{Name: "system:wherry:member:c2", Groups: []string{authz.Members}})
		follower := relayServer(false, api.User{})
		leader.Lead()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		fails, sent := 2, 0
		go func() {
			done <- follower.RelayHeartbeats(ctx, func(ctx context.Context, r *internalv1.RelayRequest) error {
				fails--
				if fails >= 0 {
					return errors.New("cut")
				}
				sent++
				_, err := leader.Relay(ctx, r)
				return err
			})
		}()
		time.Sleep(500 * time.Millisecond)
		follower.recordHeartbeat("n1")
		at := time.Now()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if seen := leader.LastSeen("n1"); !seen.Equal(at) {
			t.Errorf("the leader's time of n1's last heartbeat is %v late", seen.Sub(at))
		}
		if sent != 1 {
			t.Errorf("one heartbeat was relayed %d times", sent)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestNewLeaderKnowsHeartbeats checks that the grace period of a node continues when the member that takes over has received its
// last heartbeats, and starts again otherwise.
func TestNewLeaderKnowsHeartbeats(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := relayServer(false, api.User{})
		s.recordHeartbeat("cut off from this member")
		time.Sleep(time.Minute)
		s.recordHeartbeat("lost with the leader")
		time.Sleep(3 * time.Second)
		s.Lead()
		for node, want := range map[string]time.Duration{"lost with the leader": 3 * time.Second, "cut off from this member": 0,
			"unknown": 0} {
			if got := time.Since(s.LastSeen(node)); got != want {
				t.Errorf("%s: last seen %v ago, want %v", node, got, want)
			}
		}
	})
}

func TestOnlyMembersRelay(t *testing.T) {
	s := relayServer(true, api.User{Name: "system:node:n2", Groups: []string{authz.Nodes}})
	s.Lead()
	before := s.LastSeen("n1")
	_, err := s.Relay(t.Context(), &internalv1.RelayRequest{Heard: []*internalv1.Heard{{Node: "n1"}}})
	if !errors.Is(err, apierr.ErrForbidden) || !s.LastSeen("n1").Equal(before) {
		t.Errorf("a node relayed: %v", err)
	}
}

func TestARelayNeverSetsBack(t *testing.T) {
	s := relayServer(true, api.User{Groups: []string{authz.Members}})
	s.Lead()
	s.recordHeartbeat("n1")
	now := s.LastSeen("n1")
	if _, err := s.Relay(t.Context(),
		&internalv1.RelayRequest{Heard: []*internalv1.Heard{{Node: "n1", AgeMillis: 60000}, {Node: "n2", AgeMillis: -5}}}); err != nil {
		t.Fatal(err)
	}
	if !s.LastSeen("n1").Equal(now) {
		t.Error("an older heartbeat replaced a newer one")
	}
	if s.LastSeen("n2").After(time.Now()) {
		t.Error("the time of a heartbeat is in the future")
	}
}
