package podstate

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// LastRun returns the last run of a container that has ended, or nil.
func LastRun(c corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	return cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
}

// CrashLoops reports whether a container keeps ending. That includes the time between two crashes, until the
// container has clearly outlived its last run.
func CrashLoops(c corev1.ContainerStatus, now time.Time) bool {
	const margin = 15 * time.Second
	last := LastRun(c)
	switch {
	case last == nil:
		return false
	case c.State.Terminated != nil && c.Ready: // an init container that is done
		return false
	case c.State.Waiting != nil:
		return c.State.Waiting.Reason == "CrashLoopBackOff" || c.State.Waiting.Reason == "RunContainerError"
	case last.Reason == "ContainerStatusUnknown", last.Reason == "Unknown": // its node was rebooted
		return false
	}
	ran := last.FinishedAt.Sub(last.StartedAt.Time)
	if c.RestartCount < 3 || ran >= 10*time.Minute {
		return false
	}
	if c.State.Running == nil {
		return true
	}
	started := c.State.Running.StartedAt.Time
	return now.Sub(started) < 2*ran+margin && !wallclock.Ahead(started, now)
}
