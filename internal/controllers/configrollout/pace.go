package configrollout

import (
	"maps"
	"time"

	"github.com/wherry-project/wherry/internal/reconcile"
)

const (
	// Settle is how long a restart waits for further changes.
	Settle = 2 * time.Second
	// longest is the maximum time between two restarts while the configuration keeps changing.
	longest = 5 * time.Minute
)

// paces limits how often workloads are restarted. Objects that change together cause one restart. The time
// between restarts doubles while they keep changing: a program that writes to its own ConfigMap would
// otherwise be restarted all the time. It is not safe for concurrent use.
type paces struct {
	settle time.Duration
	of     map[reconcile.Key]pace
}

// pace holds the earliest time of a workload's next restart, and the current back-off.
type pace struct {
	due  time.Time
	wait time.Duration
}

// left returns how long the restart of a workload has to wait.
func (p *paces) left(key reconcile.Key, now time.Time) time.Duration {
	maps.DeleteFunc(p.of, func(_ reconcile.Key, entry pace) bool { return now.Sub(entry.due) > 2*entry.wait }) // the configuration has settled
	if _, ok := p.of[key]; !ok {
		p.of[key] = pace{now.Add(p.settle), p.settle}
	}
	return max(p.of[key].due.Sub(now), 0)
}

func (p *paces) restarted(key reconcile.Key, now time.Time) {
	wait := min(2*p.of[key].wait, longest)
	p.of[key] = pace{now.Add(wait), wait}
}
