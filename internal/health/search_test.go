package health

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/problems"
)

func TestTroubleOfMemberKeepsItsBeginning(t *testing.T) {
	slow := &internalv1.VersionResponse{Version: "v1", DiskSlow: "a write took 2s"}
	slower := &internalv1.VersionResponse{Version: "v1", DiskSlow: "a write took 9s"}
	full := &internalv1.VersionResponse{Version: "v1", DiskUnwritable: "its disk is full"}
	invalid := &internalv1.VersionResponse{Version: "v1", AuthenticationInvalid: true}
	tests := []struct {
		name          string
		first, second *internalv1.VersionResponse
		reason        string
		// wantSince is the minute of the survey that first saw the trouble.
		wantSince time.Duration
	}{
		{name: "it stays lost", reason: "MemberLost", wantSince: 1},
		{name: "its disk gets even slower", first: slow, second: slower, reason: "MemberDiskSlow", wantSince: 1},
		{name: "its slow disk fills up", first: slow, second: full, reason: "MemberDiskFull", wantSince: 11},
		{name: "it returns with a mistake", second: invalid, reason: "MemberConfigInvalid", wantSince: 11},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				start := time.Now()
				ctx, cancel := context.WithCancel(c.t.Context())
				var running sync.WaitGroup
				defer running.Wait()
				defer cancel()
				running.Go(func() { _ = c.Run(ctx) })

				c.answer(tt.first)
				time.Sleep(10*time.Minute + 30*time.Second)
				c.answer(tt.second)
				time.Sleep(10*time.Minute + 15*time.Second)

				since := c.problem(tt.reason).GetStartTime().AsTime()
				if got := since.Sub(start) / time.Minute; got != tt.wantSince {
					c.t.Errorf("%s began in minute %d, want %d", tt.reason, got, tt.wantSince)
				}
			})
		})
	}
}

func TestLostMemberDelaysOnlyTheFirstCallFully(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.answer(nil)
		for _, want := range []time.Duration{askTimeout, lostTimeout, lostTimeout} {
			began := time.Now()
			c.status()
			if took := time.Since(began).Round(time.Second); took != want {
				c.t.Errorf("the call took %v, want %v", took, want)
			}
		}
	})
}

func TestCallerThatLeavesMakesNoMemberLookLost(t *testing.T) {
	inCluster(t, func(c *cluster) {
		ctx, leave := context.WithCancel(c.t.Context())
		c.Ask = func(ctx context.Context, address string) (*internalv1.VersionResponse, error) {
			leave()
			return c.ask(ctx, address)
		}

		_, _, err := c.find(ctx)

		if members := c.survey.result(); !errors.Is(err, context.Canceled) || len(members) > 0 {
			c.t.Errorf("find has recorded %+v and returned %v, want nothing and the caller's error", members, err)
		}
	})
}

func TestCallerDoesNotWaitForAnotherCallersNetwork(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.answer(nil)
		var first sync.WaitGroup
		first.Go(func() { c.status() })
		time.Sleep(time.Second)
		c.answer(&internalv1.VersionResponse{Version: "v1"})
		if !c.Server.mu.TryLock() {
			c.t.Fatal("a lock is held while a member is being asked")
		}
		c.Server.mu.Unlock()

		began := time.Now()
		c.status()
		if took := time.Since(began); took >= time.Second {
			c.t.Errorf("the second call took %v, want it to end before the first", took)
		}
		first.Wait()
		if members := c.survey.result(); !members[0].Answers {
			c.t.Errorf("the older survey has replaced the newer: %+v", members)
		}
	})
}

func TestSearchIsSharedOnlyIfItBeganAfterTheCall(t *testing.T) {
	tests := []struct {
		name       string
		began      time.Duration
		wantShared bool
	}{
		{"began while the caller waited for the lock", time.Second, true},
		{"began before the call", -time.Second, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				first, _, err := c.find(c.t.Context())
				if err != nil {
					c.t.Fatal(err)
				}
				c.last.began = time.Now().Add(tt.began)

				second, _, err := c.find(c.t.Context())

				if shared := first == second; err != nil || shared != tt.wantShared {
					c.t.Errorf("the search was shared: %v (%v), want %v", shared, err, tt.wantShared)
				}
			})
		})
	}
}

func TestProblemWithoutRecordedBeginningKeepsItsAge(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.putRecord(alerts.Key, alerts.State{Failures: map[string]problems.Failure{"r": {Error: "refused"}}})
		first := c.problem("AlertsFailing").GetStartTime()
		time.Sleep(time.Hour)

		if second := c.problem("AlertsFailing").GetStartTime(); first == nil || second.GetSeconds() != first.GetSeconds() {
			c.t.Errorf("the problem began at %q, and an hour later at %q", first, second)
		}
	})
}

func TestSearchesThatNobodyAsksFor(t *testing.T) {
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "operator"}}
	took := func(d time.Duration) func(*cluster) {
		return func(c *cluster) {
			c.Server.mu.Lock()
			defer c.Server.mu.Unlock()
			c.last.took = d
		}
	}
	tests := []struct {
		name string
		// step runs every seven seconds for 21 minutes, which is 180 times.
		step func(*cluster)
		want int64
	}{
		{"an operator renews its Lease", func(c *cluster) { c.put("leases.coordination.k8s.io", lease) }, 21},
		{"a user asks anyway", func(c *cluster) { c.status() }, 180},
		{"a search takes 300 ms", took(300 * time.Millisecond), 5},
		{"a search takes a minute", took(time.Minute), 3},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				var searches atomic.Int64
				c.Members = func() []problems.Member {
					searches.Add(1)
					return c.members()
				}
				ctx, cancel := context.WithCancel(c.t.Context())
				var running sync.WaitGroup
				running.Go(func() { _ = c.Run(ctx) })

				time.Sleep(time.Second / 2)
				for range 180 {
					tt.step(c)
					time.Sleep(7 * time.Second)
				}
				cancel()
				running.Wait()

				if got := searches.Load(); got != tt.want {
					c.t.Errorf("%d searches, want %d", got, tt.want)
				}
			})
		})
	}
}
