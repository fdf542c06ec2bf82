package job

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// A failed pod is replaced after firstPause, which doubles with each further
// failure until a pod succeeds, up to lastPause.
const (
	firstPause = 10 * time.Second
	lastPause  = 10 * time.Minute
)

// failures counts the failures since the last success, and holds the time of the last failure.
type failures struct {
	n    int
	last time.Time
}

// pause returns how long the next pod must wait.
func (f failures) pause(now time.Time) time.Duration {
	if f.n == 0 || wallclock.Ahead(f.last, now) {
		return 0
	}
	pause := backoff.Delay(firstPause, lastPause, f.n-1)
	return max(0, f.last.Add(pause).Sub(now))
}

// after returns f updated with more pods of a job that have ended. A stopped server neither adds to the failures nor resets them.
func (f failures) after(job *batchv1.Job, ended []*corev1.Pod) failures {
	ended = filter.Slice(ended, func(p *corev1.Pod) bool { return !wasStopped(job, p) })
	var success time.Time
	for _, p := range ended {
		if p.Status.Phase == corev1.PodSucceeded {
			f = failures{}
			success = wallclock.Later(success, endTime(p))
		}
	}
	for _, p := range ended {
		if t := endTime(p); p.Status.Phase != corev1.PodSucceeded && t.After(success) {
			f.n++
			f.last = wallclock.Later(f.last, t)
		}
	}
	return f
}

// endTime returns when a pod ended or, if it still runs, when it was deleted.
func endTime(p *corev1.Pod) time.Time {
	var end time.Time
	if podstate.Done(p) {
		for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
			for i := range list {
				if t := list[i].State.Terminated; t != nil {
					end = wallclock.Later(end, t.FinishedAt.Time)
				}
			}
		}
	}
	ready := podstate.Condition(p, corev1.PodReady)
	switch {
	case !end.IsZero():
		return end
	case p.DeletionTimestamp != nil:
		grace := time.Duration(0)
		if s := p.DeletionGracePeriodSeconds; s != nil {
			grace = seconds.Duration(*s)
		}
		return p.DeletionTimestamp.Add(-grace)
	case ready != nil && ready.Status == corev1.ConditionFalse && !ready.LastTransitionTime.IsZero():
		return ready.LastTransitionTime.Time
	}
	return p.CreationTimestamp.Time
}
