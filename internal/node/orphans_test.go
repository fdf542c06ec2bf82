package node

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/dra"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// stagedVolume is a store with one volume that has no pod.
type stagedVolume struct {
	Volumes
	leftovers wake.Signal
}

func (stagedVolume) List() ([]string, error)      { return []string{"staged-1"}, nil }
func (v stagedVolume) Leftovers() <-chan struct{} { return v.leftovers }

type emptyNetwork struct{ netsync.Network }

func (emptyNetwork) List(context.Context) ([]network.Pod, error) { return nil, nil }

func TestSweeper(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		volumes := stagedVolume{leftovers: wake.New()}
		var sweeps atomic.Int32
		var busy atomic.Bool
		s := &sweeper{
			podsDir: t.TempDir(),
			volumes: volumes,
			devices: &devices.Manager{},
			claims:  &dra.Claims{},
			network: emptyNetwork{},
			due:     wake.New(),
			remove: func(map[string]bool) bool {
				sweeps.Add(1)
				return busy.Swap(false)
			},
		}
		expect := func(want int32, when string) {
			t.Helper()
			time.Sleep(time.Hour)
			if got := sweeps.Swap(0); got != want {
				t.Errorf("%s: %d sweeps, want %d", when, got, want)
			}
		}
		go s.run(t.Context())

		volumes.leftovers.Send()
		expect(0, "before the first full update")
		s.due.Send()
		expect(2, "after that update, and for the earlier leftover")
		volumes.leftovers.Send()
		expect(1, "after a failed unstaging")
		busy.Store(true)
		volumes.leftovers.Send()
		expect(2, "while an earlier worker has the leftover")
	})
}

func TestRemainsWithAWorkerAreUnsettled(t *testing.T) {
	n := New(Config{Name: "n1"}, Parts{Log: slog.New(slog.DiscardHandler)})
	n.pods.workers["staged-1"] = &worker{}
	if !n.pods.removeRemains(map[string]bool{"staged-1": true}) {
		t.Error("the worker may be about to end, but no further sweep is due")
	}
	n.pods.pods["staged-1"] = &corev1.Pod{}
	if n.pods.removeRemains(map[string]bool{"staged-1": true}) {
		t.Error("a further sweep is due for an assigned pod")
	}
}
