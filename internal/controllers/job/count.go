package job

import (
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/jobs"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// settle moves pods whose finalizers are gone from the list of uncounted pods to the counters.
func (p *planner) settle() {
	old := p.do.status.UncountedTerminatedPods
	next := &batchv1.UncountedTerminatedPods{}
	p.do.status.UncountedTerminatedPods = next
	if old == nil {
		return
	}
	tracked := map[types.UID]bool{}
	for _, pod := range p.tracked {
		tracked[pod.UID] = true
	}
	move := func(uids []types.UID, total *int32) (left []types.UID) {
		for _, uid := range uids {
			if tracked[uid] {
				p.recorded[uid] = true
				left = append(left, uid)
			} else {
				*total++
			}
		}
		return left
	}
	next.Succeeded = move(old.Succeeded, &p.do.status.Succeeded)
	next.Failed = move(old.Failed, &p.do.status.Failed)
}

// outcome is what a pod contributes to its job.
type outcome int

const (
	running outcome = iota
	succeeded
	failed
	// ignored is a failure that a policy ignores, the end of a pod without a
	// valid index, or a success that jobs.ReplaceDeletedPods rules out.
	ignored
)

func (p *planner) outcome(pod *corev1.Pod) outcome {
	switch {
	case pod.Status.Phase != corev1.PodSucceeded && !p.hasFailed(pod):
		return running
	case p.indexed() && !p.valid(indexOf(pod)):
		return ignored
	case pod.Status.Phase == corev1.PodSucceeded && wasStopped(p.job, pod):
		return ignored
	case pod.Status.Phase == corev1.PodSucceeded:
		return succeeded
	}
	if action, _ := handle(p.spec.PodFailurePolicy, pod); action == batchv1.PodFailurePolicyActionIgnore {
		return ignored
	}
	return failed
}

// wasStopped reports whether a pod of a server was deleted, so that its exit code says nothing about the server.
func wasStopped(job *batchv1.Job, pod *corev1.Pod) bool {
	return pod.DeletionTimestamp != nil && job.Annotations[jobs.ReplaceDeletedPods] == "true"
}

// hasFailed reports whether a pod counts as failed. A terminating pod counts as
// failed unless only failed pods are replaced.
func (p *planner) hasFailed(pod *corev1.Pod) bool {
	if pod.Status.Phase == corev1.PodFailed {
		return true
	}
	return podstate.Terminating(pod) && !p.replacesOnlyFailed()
}

func (p *planner) replacesOnlyFailed() bool {
	return p.spec.PodReplacementPolicy != nil && *p.spec.PodReplacementPolicy == batchv1.Failed
}

func (p *planner) valid(index int) bool { return index >= 0 && index < int(*p.spec.Completions) }

// count sets the numbers of succeeded and failed pods, and the indexes.
func (p *planner) count() {
	s := &p.do.status
	p.succeeded = int(s.Succeeded) + len(s.UncountedTerminatedPods.Succeeded)
	p.failed = int(s.Failed) + len(s.UncountedTerminatedPods.Failed)
	var done []int
	for _, pod := range p.tracked {
		if p.recorded[pod.UID] {
			continue
		}
		switch p.outcome(pod) {
		case succeeded:
			p.succeeded++
			done = append(done, indexOf(pod))
		case failed:
			p.failed++
		}
	}
	if !p.indexed() {
		return
	}
	all := int(*p.spec.Completions)
	if s.FailedIndexes != nil {
		p.failedIndexes = parse(*s.FailedIndexes, all)
	}
	done = slices.DeleteFunc(done, p.failedIndexes.has) // an index has one result
	p.completed = parse(s.CompletedIndexes, all).with(done)
	p.succeeded = p.completed.size()
	if p.spec.BackoffLimitPerIndex != nil {
		p.failIndexes()
	}
}

// failIndexes finds the indexes that have failed permanently, and the last failed
// pod of each index to retry.
func (p *planner) failIndexes() {
	var lost []int
	retry := map[int]*corev1.Pod{}
	for _, pod := range p.tracked {
		i := indexOf(pod)
		if !p.valid(i) || !p.hasFailed(pod) || p.completed.has(i) {
			continue
		}
		action, _ := handle(p.spec.PodFailurePolicy, pod)
		outOfRetries := action != batchv1.PodFailurePolicyActionIgnore &&
			annotation(pod, batchv1.JobIndexFailureCountAnnotation) >= int(*p.spec.BackoffLimitPerIndex)
		if action == batchv1.PodFailurePolicyActionFailIndex || outOfRetries {
			lost = append(lost, i)
		}
		if retry[i] == nil || attempts(retry[i]) < attempts(pod) {
			retry[i] = pod
		}
	}
	p.failedIndexes = p.failedIndexes.with(lost)
	for _, pod := range p.active {
		delete(retry, indexOf(pod))
	}
	for i, pod := range retry {
		if !p.failedIndexes.has(i) {
			p.last[i] = pod
		}
	}
}

// record adds the pods that have ended to the status.
func (p *planner) record(result *batchv1.JobCondition) {
	uncounted := p.do.status.UncountedTerminatedPods
	deleted := p.job.DeletionTimestamp != nil
	var ended []*corev1.Pod
	for _, pod := range p.tracked {
		if len(p.do.counted) == atOnce {
			break // the changes of these pods trigger the next plan
		}
		is := p.outcome(pod)
		jobFails := result != nil && result.Type == batchv1.JobFailureTarget
		if is == running && jobFails && podstate.Terminating(pod) {
			is = failed // deleted because the job has failed
		}
		// The last failed pod of an index holds the index's count of failures until its replacement has taken that over.
		holdsFailures := result == nil && p.last[indexOf(pod)] == pod
		stillNeeded := is == running || holdsFailures
		if stillNeeded && !deleted {
			continue
		}
		p.do.counted = append(p.do.counted, pod)
		if is == running || p.recorded[pod.UID] {
			continue
		}
		ended = append(ended, pod)
		switch {
		case is == succeeded && !p.indexed():
			uncounted.Succeeded = append(uncounted.Succeeded, pod.UID)
		case is == failed:
			uncounted.Failed = append(uncounted.Failed, pod.UID)
		}
	}
	if wallclock.Ahead(p.before.last, p.now) { // the date would hide those of all later failures
		p.before.last = time.Time{}
	}
	p.do.failures = p.before.after(p.job, ended)
	if !p.indexed() {
		return
	}
	s := &p.do.status
	s.Succeeded = int32(p.succeeded)
	s.CompletedIndexes = p.completed.String()
	if p.spec.BackoffLimitPerIndex != nil {
		s.FailedIndexes = new(p.failedIndexes.String())
	}
}
