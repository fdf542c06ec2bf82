// Package shutdown stops a node's pods before the machine powers off: ordinary pods first, then
// critical ones, within a limited time.
package shutdown

import (
	"context"
	"time"
)

// Config sets how long the pods may take, as in the kubelet.
type Config struct {
	// Period is the maximum time for all pods together.
	Period time.Duration
	// Critical is the part of Period that is reserved for critical pods.
	Critical time.Duration
}

// Pod is a pod that runs on the node.
type Pod struct {
	// Critical pods are stopped last, because other pods may depend on them.
	Critical bool
	// Stop stops the pod's containers within the grace period. Another call with a shorter grace
	// period speeds this up.
	Stop func(grace time.Duration)
	// Stopped is closed when none of the pod's containers runs.
	Stopped <-chan struct{}
}

// step stops several pods at the same time.
type step struct {
	pods []Pod
	// by is when they are killed, relative to the start of the shutdown.
	by time.Duration
}

// plan divides the period. Critical pods also get the time that ordinary ones do not use.
func plan(cfg Config, pods []Pod) []step {
	ordinary := step{by: cfg.Period - cfg.Critical}
	critical := step{by: cfg.Period}
	for _, p := range pods {
		if p.Critical {
			critical.pods = append(critical.pods, p)
		} else {
			ordinary.pods = append(ordinary.pods, p)
		}
	}
	return []step{ordinary, critical}
}

// killTimeout is how long killed pods may take to end.
const killTimeout = 5 * time.Second

// Run stops the pods. It returns when they have ended, or shortly after the period, and reports
// whether all of them have ended.
func Run(ctx context.Context, cfg Config, pods []Pod) bool {
	began := time.Now()
	all := true
	for _, s := range plan(cfg, pods) {
		left := max(s.by-time.Since(began), 0)
		for _, p := range s.pods {
			p.Stop(left)
		}
		if !await(ctx, s.pods, left) {
			for _, p := range s.pods {
				p.Stop(0)
			}
			all = await(ctx, s.pods, killTimeout) && all
		}
	}
	return all
}

// await waits for the end of the pods and reports whether all have ended in time.
func await(ctx context.Context, pods []Pod, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for _, p := range pods {
		select {
		case <-p.Stopped:
			continue
		case <-ctx.Done():
		}
		select {
		case <-p.Stopped: // both happened at the same time
		default:
			return false
		}
	}
	return true
}
