package stats

import (
	"sync"
	"time"
)

// FirstWindow is the minimum time that something must have run for its first reading alone to yield
// a rate, measured from its start.
const FirstWindow = 5 * time.Second

// Reading is the resource usage of a node or container at one moment.
type Reading struct {
	// ID identifies what was measured. It must change whenever the CPU counter restarts.
	ID string
	// Since is when its CPU time was 0, or the zero time if that is unknown.
	Since time.Time
	Usage
}

// Rate is the average usage over a window.
type Rate struct {
	End        time.Time
	Window     time.Duration
	NanoCores  uint64
	WorkingSet uint64
}

// Sampler converts occasional readings into rates. It is safe for concurrent use.
type Sampler struct {
	mu    sync.Mutex
	last  map[string]Usage
	rates map[string]Rate
}

// Take records the readings, and forgets every ID that is not among them.
func (s *Sampler) Take(all []Reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := make(map[string]Usage, len(all))
	rates := make(map[string]Rate, len(all))
	for _, r := range all {
		last[r.ID] = r.Usage
		from, ok := s.last[r.ID]
		if !ok && !r.Since.IsZero() && r.Time.Sub(r.Since) >= FirstWindow {
			from = Usage{Time: r.Since}
			ok = true
		}
		window := r.Time.Sub(from.Time)
		if !ok || window <= 0 || r.CPU < from.CPU {
			continue
		}
		rates[r.ID] = Rate{
			End: r.Time, Window: window, WorkingSet: r.WorkingSet,
			NanoCores: uint64(float64(r.CPU-from.CPU) / window.Seconds()),
		}
	}
	s.last = last
	s.rates = rates
}

// Rate returns the latest rate for an ID. ok is false if there are not enough readings yet.
func (s *Sampler) Rate(id string) (Rate, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.rates[id]
	return r, ok
}
