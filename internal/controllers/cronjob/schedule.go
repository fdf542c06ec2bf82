package cronjob

import (
	"fmt"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/crontab"
)

// manyMissed is the number of missed runs above which something is probably wrong.
const manyMissed = 100

// schedule returns the schedule in its time zone. If the schedule is invalid, it
// records an Event and returns false.
func (p *planner) schedule() (cron.Schedule, bool) {
	spec := &p.cron.Spec
	text := spec.Schedule
	if zone := ptr.Deref(spec.TimeZone, ""); strings.Contains(text, "TZ") {
		p.event(corev1.EventTypeWarning, "UnsupportedSchedule", fmt.Sprintf("CRON_TZ or TZ used in schedule %q is not officially "+
			"supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details", text))
	} else if zone != "" {
		if _, err := time.LoadLocation(zone); err != nil {
			p.event(corev1.EventTypeWarning, "UnknownTimeZone", fmt.Sprintf("invalid timeZone: %q: %s", zone, err))
			return nil, false
		}
		text = "TZ=" + zone + " " + text
	}
	s, err := crontab.Parse(text)
	if err != nil {
		p.event(corev1.EventTypeWarning, "UnparseableSchedule", fmt.Sprintf("unparseable schedule: %q : %s", spec.Schedule, err))
		return nil, false
	}
	if s.Next(p.now).IsZero() { // such as February 31
		p.event(corev1.EventTypeWarning, "InvalidSchedule",
			fmt.Sprintf("invalid schedule: %s : time difference between two schedules is less than 1 second", spec.Schedule))
		return nil, false
	}
	return followDaylight(s, text), true
}

// latest returns the last scheduled time in (from, now] and the number of such
// times, capped at manyMissed+1.
func latest(s cron.Schedule, from, now time.Time) (at time.Time, n int) {
	for t := s.Next(from); n <= manyMissed && !t.After(now); t = s.Next(t) {
		at = t
		n++
	}
	if n <= manyMissed {
		return at, n
	}
	if every, ok := s.(cron.ConstantDelaySchedule); ok {
		return at.Add(now.Sub(at).Truncate(every.Delay)), n
	}
	// There is no scheduled time between end and now.
	for end := now; end.Sub(at) > time.Second; {
		middle := at.Add(end.Sub(at) / 2)
		if t := s.Next(middle); t.After(now) {
			end = middle
		} else {
			at = t
		}
	}
	return at, n
}

// nameOf returns the name of the job for a scheduled time. The name is
// deterministic, so a run cannot be started twice.
func nameOf(c *batchv1.CronJob, at time.Time) string {
	return fmt.Sprintf("%s-%d", c.Name, at.Unix()/60)
}

// runOf returns the scheduled time of a job that this controller created. It
// returns false for any other job, such as a job from `kubectl create job --from`.
func runOf(c *batchv1.CronJob, j *batchv1.Job) (time.Time, bool) {
	at, err := time.Parse(time.RFC3339, j.Annotations[batchv1.CronJobScheduledTimestampAnnotation])
	return at, err == nil && j.Name == nameOf(c, at)
}
