package daemon

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/wherry-project/wherry/internal/base/liveheap"
)

// HeapConfig configures TuneHeap. All fields must be positive.
type HeapConfig struct {
	// Percent is the minimum heap growth between collections, in percent of the live heap, as in GOGC.
	Percent int
	// Headroom is the minimum heap growth between collections, in bytes.
	Headroom uint64
	// Every is how often TuneHeap checks whether the program is idle. It is idle if it has allocated
	// less than Rest bytes, or an eighth of its live heap, since the last check.
	Every time.Duration
	Rest  uint64
}

// maxPercent limits GOGC for a nearly empty heap.
const maxPercent = 1000

// minHeap is the size to which the runtime applies GOGC if the live heap is smaller.
const minHeap = 4 << 20

// TuneHeap tunes the garbage collector until ctx ends. While the daemon works, its heap may grow, so
// that collections are rare; while it is idle, its free memory is returned to the machine. TuneHeap
// must be called only once, because the collector's settings apply to the whole process.
//
// The cost of a collection is proportional to the live heap, and a collection starts when the
// room for new allocations is used up. If that room is only proportional to the live heap, a
// small heap under load is collected many times a second (https://go.dev/doc/gc-guide).
func TuneHeap(ctx context.Context, c HeapConfig) {
	collected := make(chan struct{}, 1)
	liveheap.AfterCollection(collected)
	ticks := time.NewTicker(c.Every)
	defer ticks.Stop()
	k := tuner{HeapConfig: c}
	for k.tune(readHeap()); ; {
		select {
		case <-collected:
			liveheap.AfterCollection(collected)
			k.tune(readHeap())
		case <-ticks.C:
			if k.idle(readHeap()) {
				debug.FreeOSMemory()
				k.freed = readHeap().allocated
			}
		case <-ctx.Done():
			return
		}
	}
}

// heapSample has the runtime's heap statistics in bytes.
type heapSample struct {
	live      uint64 // after the last collection
	allocated uint64 // since the start
}

func readHeap() heapSample {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return heapSample{live: s[0].Value.Uint64(), allocated: s[1].Value.Uint64()}
}

type tuner struct {
	HeapConfig
	percent int    // the current setting; 0 until tune has set it
	seen    uint64 // allocated at the last check
	freed   uint64 // allocated when memory was last returned to the machine
}

// tune sets the collector's percentage for the live heap.
func (k *tuner) tune(s heapSample) {
	p := k.percentFor(s.live)
	if d := p - k.percent; d*10 < k.percent && -d*10 < k.percent {
		return // SetGCPercent stops the world briefly
	}
	k.percent = p
	debug.SetGCPercent(p)
}

func (k *tuner) percentFor(live uint64) int {
	return max(k.Percent, int(min(100*k.Headroom/max(live, minHeap), maxPercent)))
}

// idle reports whether the program is idle now but has worked since memory was last returned.
func (k *tuner) idle(s heapSample) bool {
	since := s.allocated - k.seen
	worked := s.allocated - k.freed
	k.seen = s.allocated
	if since < k.Rest && worked >= k.Rest {
		return true
	}
	// In a large cluster, the heartbeats alone allocate more than Rest. A large heap is costly to collect, so that takes more work.
	return since < s.live/8 && worked >= 2*s.live
}
