package cronjob

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
)

// margin delays the next plan past the scheduled time, to tolerate small clock corrections.
const margin = 100 * time.Millisecond

// state is the input of a plan.
type state struct {
	cron *batchv1.CronJob
	// jobs holds the jobs that the cron job controls.
	jobs []*batchv1.Job
	now  time.Time
}

// actions are the result of a plan, in the order in which they are executed.
type actions struct {
	status batchv1.CronJobStatus
	events []event
	// replace holds running jobs to delete before the next one is created.
	replace []*batchv1.Job
	// create is the next job, or nil. The next plan adds it to the status.
	create *batchv1.Job
	// expired holds finished jobs above the history limits.
	expired []*batchv1.Job
	// requeueAfter is the delay before the next plan if nothing changes; 0 means never.
	requeueAfter time.Duration
}

// event is an Event about the cron job.
type event struct{ kind, reason, message string }

type planner struct {
	state
	do actions
	// active holds the jobs in the status.
	active []*batchv1.Job
}

// plan returns the next actions for a cron job.
func plan(s state) actions {
	p := &planner{state: s}
	p.do.status = *s.cron.Status.DeepCopy()
	p.observe()
	p.do.expired = slices.Concat(
		p.oldest(batchv1.JobComplete, s.cron.Spec.SuccessfulJobsHistoryLimit),
		p.oldest(batchv1.JobFailed, s.cron.Spec.FailedJobsHistoryLimit))
	if s.cron.DeletionTimestamp == nil && !ptr.Deref(s.cron.Spec.Suspend, false) {
		if schedule, ok := p.schedule(); ok {
			p.start(schedule)
		}
	}
	p.do.status.Active = nil
	for _, j := range p.active {
		p.do.status.Active = append(p.do.status.Active, corev1.ObjectReference{
			Kind: "Job", APIVersion: batchv1.SchemeGroupVersion.String(), Namespace: j.Namespace, Name: j.Name, UID: j.UID,
		})
	}
	return p.do
}

func (p *planner) event(kind, reason, message string) {
	p.do.events = append(p.do.events, event{kind, reason, message})
}

// observe updates the status from the jobs. A run that was started but is not in
// the status yet is added here, so no run is forgotten or repeated.
func (p *planner) observe() {
	s := &p.do.status
	if t := s.LastSuccessfulTime; t != nil && wallclock.Ahead(t.Time, p.now) {
		s.LastSuccessfulTime = nil
	}
	listed := map[types.UID]bool{}
	exists := map[types.UID]bool{}
	for _, r := range s.Active {
		listed[r.UID] = true
	}
	for _, j := range p.jobs {
		exists[j.UID] = true
		at, own := runOf(p.cron, j)
		// Users can write any time into a job, and the library for schedules never gets past some days in history.
		if own && p.isLatest(at, cmp.Or(s.LastScheduleTime, &p.cron.CreationTimestamp)) {
			s.LastScheduleTime = &metav1.Time{Time: at}
		}
		end := batch.Finished(j)
		expected := own || listed[j.UID]
		switch {
		case end == nil && expected:
			p.active = append(p.active, j)
		case end == nil:
			p.event(corev1.EventTypeWarning, "UnexpectedJob", "Saw a job that the controller did not create or forgot: "+j.Name)
		case listed[j.UID]:
			p.event(corev1.EventTypeNormal, "SawCompletedJob", fmt.Sprintf("Saw completed job: %s, condition: %s", j.Name, end.Type))
		}
		if t := j.Status.CompletionTime; t != nil && p.isLatest(t.Time, s.LastSuccessfulTime) {
			s.LastSuccessfulTime = t.DeepCopy()
		}
	}
	for _, r := range s.Active {
		if !exists[r.UID] {
			p.event(corev1.EventTypeNormal, "MissingJob", "Active job went missing: "+r.Name)
		}
	}
}

// isLatest reports whether t should replace a time of the status, which may be nil. A time from a wrong clock does not: it
// would hide all later ones.
func (p *planner) isLatest(t time.Time, recorded *metav1.Time) bool {
	if wallclock.Ahead(t, p.now) {
		return false
	}
	return recorded == nil || t.After(recorded.Time)
}

// start plans the latest run that is due, if any. Older runs are dropped.
func (p *planner) start(schedule cron.Schedule) {
	spec := &p.cron.Spec
	from := p.cron.CreationTimestamp.Time
	if t := p.do.status.LastScheduleTime; t != nil {
		from = t.Time
	}
	if wallclock.Ahead(from, p.now) {
		p.event(corev1.EventTypeWarning, "ClockSetBack",
			"The clock was set back from "+from.UTC().Format(time.RFC1123Z)+"; the schedule continues from the current time")
		from = p.now.Truncate(time.Second)
		p.do.status.LastScheduleTime = &metav1.Time{Time: from}
	}
	at, missed := latest(schedule, from, p.now)
	p.do.requeueAfter = schedule.Next(wallclock.Later(from, at)).Sub(p.now) + margin
	if s := spec.StartingDeadlineSeconds; s != nil && missed > 0 {
		window := seconds.Duration(*s)
		if at.Add(window).Before(p.now) {
			p.event(corev1.EventTypeWarning, "MissSchedule", "Missed scheduled time to start a job: "+at.UTC().Format(time.RFC1123Z))
			return
		}
		if missed > manyMissed {
			_, missed = latest(schedule, wallclock.Later(from, p.now.Add(-window)), p.now)
		}
	}
	if missed == 0 {
		return
	}
	if missed > manyMissed {
		p.event(corev1.EventTypeWarning, "TooManyMissedTimes",
			"too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew")
	}
	if spec.ConcurrencyPolicy == batchv1.ForbidConcurrent && len(p.active) > 0 {
		p.event(corev1.EventTypeNormal, "JobAlreadyActive",
			"Not starting job because prior execution is running and concurrency policy is Forbid")
		return
	}
	if spec.ConcurrencyPolicy == batchv1.ReplaceConcurrent {
		p.do.replace = p.active
		p.active = nil
	}
	p.do.create = jobFor(p.cron, at)
}

// jobFor returns the job for a scheduled time.
func jobFor(c *batchv1.CronJob, at time.Time) *batchv1.Job {
	zone, err := time.LoadLocation(ptr.Deref(c.Spec.TimeZone, ""))
	if err != nil {
		zone = time.UTC // the schedule contains the zone that is used
	}
	t := c.Spec.JobTemplate.DeepCopy()
	if t.Annotations == nil {
		t.Annotations = map[string]string{}
	}
	t.Annotations[batchv1.CronJobScheduledTimestampAnnotation] = at.In(zone).Format(time.RFC3339)
	return &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: c.Namespace, Name: nameOf(c, at), Labels: t.Labels, Annotations: t.Annotations,
			OwnerReferences: []metav1.OwnerReference{owner.Ref(c, kind.GroupVersionKind)},
		},
		Spec: t.Spec,
	}
}

// oldest returns the oldest jobs with the given result that exceed the history limit.
func (p *planner) oldest(result batchv1.JobConditionType, limit *int32) []*batchv1.Job {
	if limit == nil {
		return nil
	}
	var ended []*batchv1.Job
	for _, j := range p.jobs {
		if end := batch.Finished(j); end != nil && end.Type == result && j.DeletionTimestamp == nil {
			ended = append(ended, j)
		}
	}
	slices.SortFunc(ended, func(a, b *batchv1.Job) int {
		return cmp.Or(p.started(a).Compare(p.started(b)), strings.Compare(a.Name, b.Name))
	})
	return ended[:max(0, len(ended)-int(*limit))]
}

// started returns when a job started. A job from a clock that was ahead counts as the oldest, or it would displace
// all later jobs from the history.
func (p *planner) started(j *batchv1.Job) time.Time {
	t := ptr.Deref(j.Status.StartTime, j.CreationTimestamp).Time
	if wallclock.Ahead(t, p.now) {
		return time.Time{}
	}
	return t
}
