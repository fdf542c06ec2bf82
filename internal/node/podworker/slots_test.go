package podworker

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestHangingStartsDelayOnlyTheirNamespace(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := NewSlots(2)
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
		defer cancel()
		var hanging atomic.Int32
		var starts sync.WaitGroup
		for range 100 {
			starts.Go(func() {
				if release, err := s.acquire(ctx, "hostile"); err == nil {
					hanging.Add(1)
					<-ctx.Done()
					release()
				}
			})
		}
		synctest.Wait()
		brief, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		if _, err := s.acquire(brief, "shop"); err == nil {
			t.Fatal("the node has more than two slots")
		}
		release, err := s.acquire(ctx, "shop")
		if err != nil || time.Since(began) != slowStart {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		release()
		time.Sleep(3 * slowStart)
		if hanging.Load() != 2 {
			t.Errorf("a namespace has %d starts at the same time", hanging.Load())
		}
		starts.Wait()
		if len(s.node)+len(s.namespaces) > 0 {
			t.Errorf("left: %d slots, %v", len(s.node), s.namespaces)
		}
	})
}
