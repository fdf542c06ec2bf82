package job

import (
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
)

// atOnce limits the pods that one plan counts, because the status has to list their UIDs.
const atOnce = 500

// state is the input of a plan.
type state struct {
	job *batchv1.Job
	// pods holds the job's pods, including finished and terminating pods.
	pods []*corev1.Pod
	// before holds the failures that earlier plans have counted.
	before failures
	now    time.Time
	dates  *wallclock.Dates
}

// actions are the result of a plan, in the order in which they are executed.
type actions struct {
	// discard holds running pods to delete. They do not count as failed, so their
	// finalizers are removed first.
	discard []*corev1.Pod
	// kill holds running pods to delete because the job has failed.
	kill []*corev1.Pod
	// create holds the new pods.
	create []newPod
	// status lacks the numbers of active, ready and terminating pods, which depend
	// on the success of the changes above.
	status batchv1.JobStatus
	events []event
	// failures replaces state.before once the status is written.
	failures failures
	// counted holds the pods that the status includes, whose finalizers can be removed.
	counted []*corev1.Pod
	// requeueAfter is the delay before the next plan if nothing changes; 0 means never.
	requeueAfter time.Duration
}

// event is an Event about the job.
type event struct{ kind, reason, message string }

type planner struct {
	state
	spec *batchv1.JobSpec
	do   actions
	// active holds the pods that are neither done nor terminating; tracked holds
	// the pods that have the finalizer.
	active, tracked []*corev1.Pod
	// recorded holds the pods in status.uncountedTerminatedPods.
	recorded map[types.UID]bool
	// The numbers and indexes include pods that the status does not include yet.
	succeeded, failed        int
	completed, failedIndexes indexes
	// last holds the last failed pod of each index to retry. That pod stays until
	// it is replaced, because its annotations hold the index's failure count.
	last map[int]*corev1.Pod
}

// plan returns the next actions for a job that is not finished.
func plan(s state) actions {
	p := &planner{state: s, spec: &s.job.Spec, recorded: map[types.UID]bool{}, last: map[int]*corev1.Pod{}}
	p.do.status = *s.job.Status.DeepCopy()
	p.do.failures = s.before
	for _, pod := range s.pods {
		if podstate.Active(pod) {
			p.active = append(p.active, pod)
		}
		if tracked(pod) {
			p.tracked = append(p.tracked, pod)
		}
	}
	if p.do.status.StartTime == nil && !p.suspended() {
		p.do.status.StartTime = p.timestamp()
	}
	p.settle()
	p.count()
	result := p.result()
	p.record(result)
	switch {
	case s.job.DeletionTimestamp != nil: // the garbage collector deletes or orphans the pods
	case result != nil && result.Type == batchv1.JobFailureTarget:
		p.do.kill = p.active
	case result != nil:
		p.do.discard = p.active
	case p.suspended():
		p.do.discard = p.active
		if p.suspend(corev1.ConditionTrue, "JobSuspended", "Suspended", "Job suspended") {
			p.do.status.StartTime = nil
		}
	default:
		p.suspend(corev1.ConditionFalse, "JobResumed", "Resumed", "Job resumed")
		p.scale()
	}
	if result != nil {
		p.finish(*result)
	}
	return p.do
}

func (p *planner) suspended() bool { return p.spec.Suspend != nil && *p.spec.Suspend }

func (p *planner) indexed() bool { return indexed(p.spec) }

func indexed(s *batchv1.JobSpec) bool {
	return s.CompletionMode != nil && *s.CompletionMode == batchv1.IndexedCompletion
}

func (p *planner) timestamp() *metav1.Time { return &metav1.Time{Time: p.now.Truncate(time.Second)} }

// look requeues the job after d at the latest.
func (p *planner) look(d time.Duration) {
	sooner := p.do.requeueAfter == 0 || d < p.do.requeueAfter
	if d > 0 && sooner {
		p.do.requeueAfter = d
	}
}

// scale plans the pods of a job that is neither finished nor suspended.
func (p *planner) scale() {
	want := int(*p.spec.Parallelism)
	if p.spec.Completions != nil {
		want = min(want, int(*p.spec.Completions)-p.succeeded)
	} else if p.succeeded > 0 {
		want = len(p.active)
	}
	p.do.discard = p.surplus(want)
	if len(p.do.discard) > 0 {
		return
	}
	taken := slices.Clone(p.active)
	for _, pod := range p.pods {
		if podstate.Terminating(pod) && p.replacesOnlyFailed() {
			taken = append(taken, pod)
		}
	}
	missing := want - len(taken)
	if missing <= 0 {
		return
	}
	if p.spec.BackoffLimitPerIndex == nil {
		if pause := p.do.failures.pause(p.now); pause > 0 {
			p.look(pause)
			return
		}
	}
	if p.indexed() {
		p.createIndexes(missing, taken)
	} else {
		p.do.create = make([]newPod, min(missing, workload.Burst))
	}
}

// surplus returns the pods to delete so that want are left and no two have the
// same index.
func (p *planner) surplus(want int) []*corev1.Pod {
	order := workload.Victims(p.active, p.active, p.now)
	var out, rest []*corev1.Pod
	seen := map[int]bool{}
	for _, pod := range slices.Backward(order) { // the pod to delete last keeps its index
		i := indexOf(pod)
		wouldCount := tracked(pod)
		if wouldCount && p.indexed() {
			wouldCount = !seen[i] && p.valid(i) && !p.completed.has(i)
		}
		if !wouldCount {
			out = append(out, pod) // its result would not count
			continue
		}
		seen[i] = true
		rest = append(rest, pod)
	}
	slices.Reverse(rest)
	return append(out, rest[:max(0, len(rest)-want)]...)
}

// createIndexes plans pods for the first n indexes that have neither a result nor
// a pod.
func (p *planner) createIndexes(n int, taken []*corev1.Pod) {
	var busy []int
	for _, pod := range taken {
		busy = append(busy, indexOf(pod))
	}
	for _, i := range slices.Concat(p.completed, p.failedIndexes).with(busy).missing(n, int(*p.spec.Completions)) {
		next := newPod{index: i, last: p.last[i]}
		if next.last != nil {
			if pause := (failures{attempts(next.last) + 1, endTime(next.last)}).pause(p.now); pause > 0 {
				p.look(pause)
				continue
			}
		}
		p.do.create = append(p.do.create, next)
	}
}
