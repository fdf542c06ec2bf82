package faketime

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With a bare synctest.Test, this test crashes the race detector of Go 1.26.8.
func TestExpiredTimers(t *testing.T) {
	want := runtime.GOMAXPROCS(0)
	t.Cleanup(func() {
		if got := runtime.GOMAXPROCS(0); got != want {
			t.Errorf("GOMAXPROCS is %d after the bubbles, want %d", got, want)
		}
	})
	for name, timers := range map[string]int{"short": 2_000, "long": 20_000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			Test(t, func(*testing.T) {
				var wg sync.WaitGroup
				for range 8 {
					wg.Go(func() {
						for range timers {
							<-time.After(0)
						}
					})
				}
				wg.Wait()
			})
		})
	}
}
