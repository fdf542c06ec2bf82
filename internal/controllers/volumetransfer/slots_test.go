package volumetransfer

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// silentDisk never answers a read.
type silentDisk struct{ disk }

func (silentDisk) Read(ctx context.Context, _ string, _ time.Duration) (io.ReadCloser, string, error) {
	<-ctx.Done()
	return nil, "", ctx.Err()
}

func TestSilentNodeLeavesACopyToOthers(t *testing.T) {
	copies := []struct {
		name, from, to string
		waits          bool
	}{
		{"the node's first", "b", "a", false},
		{"between the same nodes", "a", "b", true},
		{"within a node", "a", "a", false},
		{"its third, as the source", "a", "c", true},
		{"its third, as the target", "c", "a", true},
		{"between other nodes", "b", "c", false},
		{"the cluster's fourth", "d", "e", true},
	}
	on := func(node string) *volume { return claims.LocalVolume("v", newClaim("v", "v"), localClass, node) }
	faketime.Test(t, func(t *testing.T) {
		c := newController(nil, nil, nil, func(string) disk { return silentDisk{} })
		for round := range 2 { // the second round needs the slots of the first
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			for _, tc := range copies {
				running.Go(func() {
					err := c.copy(ctx, on(tc.to), c.reader(on(tc.from), 0))
					if errors.Is(err, errWaiting) != tc.waits {
						t.Errorf("round %d, %s: got %v, want waiting: %t", round, tc.name, err, tc.waits)
					}
				})
				synctest.Wait()
			}
			cancel()
			running.Wait()
		}
	})
}

func (silentDisk) Look(ctx context.Context, _ string) (volumedata.Presence, error) {
	<-ctx.Done()
	return volumedata.Absent, ctx.Err()
}

func (silentDisk) Discard(ctx context.Context, _ *volume) error {
	<-ctx.Done()
	return ctx.Err()
}

func (silentDisk) Deleted(ctx context.Context) ([]corev1.PersistentVolume, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestSilentNodeHoldsFewWorkers(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newCluster(t).newSimulation(t)
		w.create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "silent"}})
		c := newController(nil, nil, nil, func(string) disk { return silentDisk{} })
		v := claims.LocalVolume("v", newClaim("v", "v"), localClass, "silent")
		v.Annotations[claims.HasData] = "true"
		var running sync.WaitGroup
		var waiting atomic.Int32
		for i := range workers {
			running.Go(func() {
				var err error
				switch i % 4 {
				case 0:
					err = c.discard(t.Context(), w.snapshot(), "silent", v)
				case 1:
					err = c.checkHome(t.Context(), v)
				case 2:
					err = c.undelete(t.Context(), v)
				default:
					_, err = c.clone(t.Context(), w.snapshot(), observation{volume: v})
				}
				if errors.Is(err, errWaiting) {
					waiting.Add(1)
				}
			})
		}
		running.Wait()
		if held := workers - int(waiting.Load()); held != maxNodeCalls {
			t.Errorf("the node has held %d workers, want %d", held, maxNodeCalls)
		}
	})
}
