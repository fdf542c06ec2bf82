package volumetransfer

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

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
		{"within a node", "a", "a", false},
		{"the node's second", "b", "a", false},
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
