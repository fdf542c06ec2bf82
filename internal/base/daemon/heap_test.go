package daemon

import (
	"context"
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestRoom(t *testing.T) {
	k := tuner{HeapConfig: HeapConfig{Percent: 50, Headroom: 64 << 20}}
	for _, c := range []struct {
		live uint64
		want int
	}{{0, 1000}, {1 << 20, 1000}, {16 << 20, 400}, {64 << 20, 100}, {128 << 20, 50}, {1 << 30, 50}} {
		if got := k.percentFor(c.live); got != c.want {
			t.Errorf("%d MiB live: %d%%, want %d%%", c.live>>20, got, c.want)
		}
	}
}

func TestSmallHeapGetsNoMoreThanHeadroom(t *testing.T) {
	k := tuner{HeapConfig: HeapConfig{Percent: 50, Headroom: 8 << 20}}
	if got := k.percentFor(1 << 20); got != 200 {
		t.Errorf("%d%%, want 200%%", got)
	}
}

func TestRests(t *testing.T) {
	k := tuner{HeapConfig: HeapConfig{Rest: 10}}
	for i, c := range []struct {
		allocated uint64
		idle      bool
	}{
		{100, false}, // the program works
		{105, true},
		{109, false}, // hardly any allocations since
		{114, false}, // still too few in total
		{116, true},  // enough in total by now
		{190, false},
		{250, false},
		{250, true},
		{250, false},
	} {
		got := k.idle(heapSample{allocated: c.allocated})
		if got != c.idle {
			t.Errorf("step %d, %d bytes allocated: idle is %v, want %v", i, c.allocated, got, c.idle)
		}
		if got {
			k.freed = c.allocated
		}
	}
}

func TestLargeHeapRestsDespiteHeartbeats(t *testing.T) {
	k := tuner{HeapConfig: HeapConfig{Rest: 8}}
	s := heapSample{live: 240}
	rests := func(checks int, each uint64) (n int) {
		for range checks {
			s.allocated += each
			if k.idle(s) {
				k.freed = s.allocated
				n++
			}
		}
		return n
	}
	if busy, after, later := rests(10, 500), rests(1, 12), rests(30, 12); busy != 0 || after != 1 || later != 0 {
		t.Errorf("memory was returned %d times during the work, %d times after it and %d times later, want 0, 1, 0", busy, after, later)
	}
}

// TestKeep checks that the room follows the live heap, and that memory is returned to the
// machine.
func TestKeep(t *testing.T) {
	was := debug.SetGCPercent(100)
	defer debug.SetGCPercent(was)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		TuneHeap(ctx, HeapConfig{Percent: 30, Headroom: 32 << 20, Every: 50 * time.Millisecond, Rest: 1 << 20})
		close(ended)
	}()
	defer func() { cancel(); <-ended }()
	eventually := func(what string, ok func() bool) {
		t.Helper()
		testkit.Eventually(t, time.Minute, func() error {
			if !ok() {
				return errors.New("no " + what)
			}
			return nil
		})
	}
	percent := func() uint64 { return gauge("/gc/gogc:percent") }
	eventually("much room for little", func() bool { return percent() > 200 })
	held := make([]byte, 96<<20)
	for i := 0; i < len(held); i += os.Getpagesize() {
		held[i] = 1
	}
	eventually("less room for much", func() bool { runtime.GC(); return percent() < 60 })
	used := func() uint64 {
		return gauge("/memory/classes/total:bytes") - gauge("/memory/classes/heap/released:bytes")
	}
	before := used()
	runtime.KeepAlive(held)        // the last use
	garbage := make([]byte, 2<<20) // the program has worked since
	runtime.KeepAlive(garbage)
	eventually("memory given back", func() bool { return used()+80<<20 < before })
	eventually("room again", func() bool { return percent() > 200 })
}

func gauge(name string) uint64 {
	s := []metrics.Sample{{Name: name}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}
