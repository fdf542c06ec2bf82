package problems

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// checkJobs reports Jobs that have failed or lack pods, and CronJobs whose last run has failed or is missing.
func checkJobs(s *search) {
	lastEnded := map[api.Key]*batchv1.Job{} // by CronJob
	for key, j := range each[*batchv1.Job](s, jobs, "") {
		switch owner := workloadOf(s.lookup, key, j); {
		case outcome(j) == nil && ptr.Deref(j.Spec.Suspend, false) && s.part(key).project != nil: // after `compose stop`
			checkReplicas(s, replicated{owner, j, &j.Spec.Template, 0, j.Status.Active})
		case outcome(j) == nil:
			checkReplicas(s, replicated{owner, j, &j.Spec.Template, 1, j.Status.Active})
		case owner == key:
			checkEndedJob(s, key, j)
		case lastEnded[owner] == nil || !j.CreationTimestamp.Before(&lastEnded[owner].CreationTimestamp):
			lastEnded[owner] = j
		}
	}
	for key, c := range each[*batchv1.CronJob](s, cronJobs, "") {
		noteTemplate(s, key, &c.Spec.JobTemplate.Spec.Template)
		if !ptr.Deref(c.Spec.Suspend, false) {
			checkLastRun(s, key, c, lastEnded[key])
			checkSchedule(s, key, c)
		}
	}
}

// outcome returns the condition with which a Job has ended, or nil.
func outcome(j *batchv1.Job) *batchv1.JobCondition {
	for _, c := range j.Status.Conditions {
		final := c.Type == batchv1.JobFailed || c.Type == batchv1.JobComplete
		if final && c.Status == corev1.ConditionTrue {
			return &c
		}
	}
	return nil
}

func checkEndedJob(s *search, key api.Key, j *batchv1.Job) {
	noteTemplate(s, key, &j.Spec.Template)
	if outcome(j).Type == batchv1.JobFailed {
		f := reportFailedJob(s, key, j, "it")
		f.Advice = "Remove the cause. Before you run the Job again, delete it"
		f.Remedy = s.changingOr(key, "Remove the cause", deleteObject(key))
	}
}

// checkLastRun reports a CronJob whose last run has failed. last is nil if no Job has ended.
func checkLastRun(s *search, key api.Key, c *batchv1.CronJob, last *batchv1.Job) {
	if last == nil || outcome(last).Type != batchv1.JobFailed {
		return
	}
	if last.CreationTimestamp.Before(c.Status.LastSuccessfulTime) {
		return
	}
	f := reportFailedJob(s, key, last, "its last run")
	f.Advice = "Remove the cause, and run it again"
	f.Remedy = remedy.Wherry(key.Namespace, "create job NAME --from=%s", target(key))
	s.add(&Finding{
		Key:    keyOf(jobs, last.Namespace, last.Name),
		Reason: "JobFailed",
		Since:  f.Since,
		Cause:  "it has failed",
		Parent: f,
	})
}

// reportFailedJob adds a finding about a Job, or about its CronJob. subject is the Job in the cause.
func reportFailedJob(s *search, key api.Key, j *batchv1.Job, subject string) *Finding {
	end := outcome(j)
	f := s.add(&Finding{
		Key:    key,
		Aspect: aspectResult,
		Reason: "JobFailed",
		Since:  end.LastTransitionTime.Time,
		Cause:  subject + " has failed: " + end.Message,
	})
	if p := failedPodOf(s, j); p != nil && end.Reason != batchv1.JobReasonDeadlineExceeded {
		f.refine(subject+" has failed: "+describeExit(p), keyOf(pods, p.Namespace, p.Name))
		f.Log = logOfFailure(p)
	}
	if retry := s.failure(key); retry != nil {
		retry.blame(f)
	}
	return f
}

// failedPodOf returns a pod of a Job in which a container has failed, or nil.
func failedPodOf(s *search, j *batchv1.Job) *corev1.Pod {
	for r := range s.snap.OwnedBy(j.Namespace, string(j.UID), pods) {
		p := get[*corev1.Pod](s, r.Key)
		if p != nil && failedContainer(p) != nil {
			return p
		}
	}
	return nil
}

// checkSchedule reports a CronJob that has missed a run.
func checkSchedule(s *search, key api.Key, c *batchv1.CronJob) {
	due, ok := nextRun(c)
	if !ok || s.now.Sub(due) < patience {
		return
	}
	f := s.add(&Finding{
		Key:    key,
		Aspect: aspectSchedule,
		Reason: "CronJobMissed",
		Since:  due,
		Cause:  "it has missed its run at " + due.Format("2006-01-02 15:04 MST"),
	})
	if running := s.failure(key); running != nil && !running.Root().Quiet {
		f.blame(running)
	}
	switch e := s.event(c, anyEvent); {
	case len(c.Status.Active) > 0 && c.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent:
		f.Cause += ", because the previous run has not ended"
		f.Quiet = s.now.Sub(due) < time.Hour
		run := keyOf(jobs, key.Namespace, c.Status.Active[0].Name)
		f.suggest("If that run hangs, end it", s.ending("", deleteObject(run), run))
	case e.Reason == failedCreate:
		f.quote(e)
		explainRefusal(s, f, e.Message)
	default:
		const patch = `{"spec":{"startingDeadlineSeconds":null}}`
		command := remedy.Wherry(key.Namespace, "patch %s -p "+patch, target(key))
		f.suggest("Let it start late", s.changingOr(key, "Remove its startingDeadlineSeconds", command))
	}
}

// nextRun returns the first run after the last that has started, and reports whether the schedule is valid.
func nextRun(c *batchv1.CronJob) (time.Time, bool) {
	schedule, _ := claims.ParseSchedule(c.Spec.Schedule)
	zone, err := time.LoadLocation(ptr.Deref(c.Spec.TimeZone, "Local"))
	if schedule == nil || err != nil {
		return time.Time{}, false
	}
	last := ptr.Deref(c.Status.LastScheduleTime, c.CreationTimestamp).In(zone)
	due := schedule.Next(last)
	// An hour is repeated at the end of daylight saving time, but a job runs only once.
	if due.Format(time.DateTime) == last.Format(time.DateTime) {
		due = schedule.Next(due)
	}
	return due, true
}
