// Package faketime runs tests with the fake clock of testing/synctest.
package faketime

import (
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

var (
	mu      sync.Mutex
	running int // the number of bubbles
	procs   int // GOMAXPROCS before the first bubble
)

var raceDetector = sync.OnceValue(func() bool {
	info, ok := debug.ReadBuildInfo()
	return !ok || slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
})

// Test is synctest.Test, except that a program with the race detector has a GOMAXPROCS of 1 while any bubble runs.
//
// All timers of a bubble share one context of the detector, which crashes if two threads receive from expired timers at
// the same moment (https://go.dev/issue/78156). The detector finds races by the order that synchronization imposes, so
// it needs no second thread.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if raceDetector() {
		enter()
		defer leave()
	}
	synctest.Test(t, f)
}

func enter() {
	mu.Lock()
	defer mu.Unlock()
	running++
	if running == 1 {
		procs = runtime.GOMAXPROCS(1)
	}
}

func leave() {
	mu.Lock()
	defer mu.Unlock()
	running--
	if running == 0 {
		runtime.GOMAXPROCS(procs)
	}
}
