package workload

import (
	"maps"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/backoff"
)

// The first and the longest back-off before a failed pod is replaced. The back-off starts over after forgetAfter without a
// failure.
const (
	firstDelay  = time.Second
	lastDelay   = 5 * time.Minute
	forgetAfter = 2 * lastDelay
)

// ReplaceIn returns how long the replacement of a failed pod must wait, so that pods which their nodes reject are not created
// without a pause. place names what keeps failing within the object, such as its pod on one node. place should include
// the revision of the template, so that a correction takes effect at once.
func (s *Sync[T]) ReplaceIn(place string) time.Duration {
	return s.failures.wait(site{s.Object.GetUID(), place}, time.Now())
}

// Replaced records the replacement of a failed pod, which doubles the next wait for the place.
func (s *Sync[T]) Replaced(place string) { s.failures.add(site{s.Object.GetUID(), place}, time.Now()) }

type site struct {
	owner types.UID
	place string
}

// failures holds the back-offs of one controller. A new leader starts without any.
type failures struct {
	mu   sync.Mutex
	last map[site]*failure
}

type failure struct {
	backoff.Backoff
	// until is when the next failed pod may be replaced.
	until time.Time
}

func (f *failures) wait(at site, now time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last := f.last[at]; last != nil {
		return max(0, last.until.Sub(now))
	}
	return 0
}

// add also drops the entries without a recent failure.
func (f *failures) add(at site, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.last, func(_ site, old *failure) bool { return now.Sub(old.until) > forgetAfter })
	if f.last[at] == nil {
		f.last[at] = &failure{Backoff: backoff.Backoff{First: firstDelay, Last: lastDelay}}
	}
	f.last[at].until = now.Add(f.last[at].Next())
}
