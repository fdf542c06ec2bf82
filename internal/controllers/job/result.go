package job

import (
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/seconds"
)

// result returns the condition that decides how the job ends, or nil if it
// continues. A stored decision is final.
func (p *planner) result() *batchv1.JobCondition {
	for _, t := range []batchv1.JobConditionType{batchv1.JobSuccessCriteriaMet, batchv1.JobFailureTarget} {
		if c := condition(&p.job.Status, t); c != nil && c.Status == corev1.ConditionTrue {
			return c
		}
	}
	for _, pod := range p.tracked {
		if !p.hasFailed(pod) {
			continue
		}
		if action, message := handle(p.spec.PodFailurePolicy, pod); action == batchv1.PodFailurePolicyActionFailJob {
			return p.condition(batchv1.JobFailureTarget, batchv1.JobReasonPodFailurePolicy, message)
		}
	}
	fail := func(reason, message string) *batchv1.JobCondition {
		return p.condition(batchv1.JobFailureTarget, reason, message)
	}
	switch limit := p.spec.MaxFailedIndexes; {
	case p.failed > int(*p.spec.BackoffLimit) || p.restartsExceeded():
		return fail(batchv1.JobReasonBackoffLimitExceeded, "Job has reached the specified backoff limit")
	case p.expired():
		return fail(batchv1.JobReasonDeadlineExceeded, "Job was active longer than specified deadline")
	case limit != nil && p.failedIndexes.size() > int(*limit):
		return fail(batchv1.JobReasonMaxFailedIndexesExceeded, "Job has exceeded the specified maximal number of failed indexes")
	case len(p.failedIndexes) > 0 && p.failedIndexes.size()+p.succeeded >= int(*p.spec.Completions):
		return fail(batchv1.JobReasonFailedIndexes, "Job has failed indexes")
	}
	if p.indexed() {
		if i := satisfied(p.spec.SuccessPolicy, p.completed, int(*p.spec.Completions)); i >= 0 {
			return p.condition(batchv1.JobSuccessCriteriaMet, batchv1.JobReasonSuccessPolicy, fmt.Sprintf("Matched rules at index %d", i))
		}
	}
	if p.complete() {
		return p.condition(batchv1.JobSuccessCriteriaMet, batchv1.JobReasonCompletionsReached, "Reached expected number of succeeded pods")
	}
	return nil
}

// complete reports whether enough pods have succeeded. Without
// spec.completions, one success is enough once no pod is active.
func (p *planner) complete() bool {
	if p.spec.Completions == nil {
		return p.succeeded > 0 && len(p.active) == 0
	}
	return p.succeeded >= int(*p.spec.Completions)
}

// restartsExceeded reports whether the container restarts have reached the back-off limit.
func (p *planner) restartsExceeded() bool {
	if p.spec.Template.Spec.RestartPolicy != corev1.RestartPolicyOnFailure {
		return false
	}
	n := int32(0)
	for _, pod := range p.pods {
		if podstate.Done(pod) {
			continue
		}
		for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
			for i := range list {
				n += list[i].RestartCount
			}
		}
	}
	return n >= max(*p.spec.BackoffLimit, 1)
}

func (p *planner) expired() bool {
	if p.spec.ActiveDeadlineSeconds == nil || p.suspended() {
		return false
	}
	started := p.dates.Past(string(p.job.UID), p.do.status.StartTime.Time, p.now)
	left := started.Add(seconds.Duration(*p.spec.ActiveDeadlineSeconds)).Sub(p.now)
	p.look(left)
	return left <= 0
}

// finish adds the decision about the job's end to the status. The job is finished
// in a later plan, when the decision is stored and all pods have ended and are
// counted.
func (p *planner) finish(result batchv1.JobCondition) {
	s := &p.do.status
	if condition(s, result.Type) == nil {
		s.Conditions = append(s.Conditions, result)
		return
	}
	u := s.UncountedTerminatedPods
	if len(p.active)+len(p.tracked)+len(u.Succeeded)+len(u.Failed) > 0 || slices.ContainsFunc(p.pods, podstate.Terminating) {
		return
	}
	if s.StartTime == nil { // the job was created suspended
		s.StartTime = p.timestamp()
	}
	if result.Type == batchv1.JobFailureTarget {
		s.Conditions = append(s.Conditions, *p.condition(batchv1.JobFailed, result.Reason, result.Message))
		p.event(corev1.EventTypeWarning, result.Reason, result.Message)
		return
	}
	s.Conditions = append(s.Conditions, *p.condition(batchv1.JobComplete, result.Reason, result.Message))
	s.CompletionTime = p.timestamp()
	if s.CompletionTime.Before(s.StartTime) { // the clock was set back; the API refuses an end before the start
		s.CompletionTime = s.StartTime.DeepCopy()
	}
	if p.spec.Completions != nil && p.succeeded > int(*p.spec.Completions) {
		p.event(corev1.EventTypeWarning, "TooManySucceededPods", "Too many succeeded pods running after completion count reached")
	}
	p.event(corev1.EventTypeNormal, "Completed", "Job completed")
}

// suspend sets the condition Suspended and reports whether the condition changed.
// A job that was never suspended does not get the condition.
func (p *planner) suspend(status corev1.ConditionStatus, reason, event, message string) bool {
	s := &p.do.status
	old := condition(s, batchv1.JobSuspended)
	was := corev1.ConditionFalse
	if old != nil {
		was = old.Status
	}
	if was == status {
		return false
	}
	next := p.condition(batchv1.JobSuspended, reason, message)
	next.Status = status
	if old == nil {
		s.Conditions = append(s.Conditions, *next)
	} else {
		*old = *next
	}
	p.event(corev1.EventTypeNormal, event, message)
	return true
}

func (p *planner) event(kind, reason, message string) {
	p.do.events = append(p.do.events, event{kind, reason, message})
}

func (p *planner) condition(t batchv1.JobConditionType, reason, message string) *batchv1.JobCondition {
	return &batchv1.JobCondition{
		Type: t, Status: corev1.ConditionTrue, LastProbeTime: *p.timestamp(), LastTransitionTime: *p.timestamp(),
		Reason: reason, Message: message,
	}
}

// condition returns a condition of a job, or nil.
func condition(s *batchv1.JobStatus, t batchv1.JobConditionType) *batchv1.JobCondition {
	i := slices.IndexFunc(s.Conditions, func(c batchv1.JobCondition) bool { return c.Type == t })
	if i < 0 {
		return nil
	}
	return &s.Conditions[i]
}
