package daemonset

import (
	"maps"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/backoff"
)

// The first and the longest back-off before a failed pod is replaced.
const (
	firstDelay = time.Second
	lastDelay  = 15 * time.Minute
)

// place is a node for one DaemonSet.
type place struct {
	set  types.UID
	node string
}

// failures delays the replacement of pods that fail repeatedly, for example because their node
// rejects them.
type failures struct {
	mu   sync.Mutex
	last map[place]*failure
}

type failure struct {
	backoff.Backoff
	// until is when the next failed pod may be replaced.
	until time.Time
}

// wait returns how long a failed pod must stay before it is replaced.
func (f *failures) wait(at place, now time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last := f.last[at]; last != nil {
		return max(0, last.until.Sub(now))
	}
	return 0
}

// add records the replacement of a failed pod. It drops entries without a recent failure.
func (f *failures) add(at place, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.last, func(_ place, old *failure) bool { return now.Sub(old.until) > 2*lastDelay })
	if f.last[at] == nil {
		f.last[at] = &failure{Backoff: backoff.Backoff{First: firstDelay, Last: lastDelay}}
	}
	f.last[at].until = now.Add(f.last[at].Next())
}
