package cronjob

import (
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api/kinds/batch"
)

var epoch = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func at(text string) time.Time {
	t, err := time.Parse(time.TimeOnly, text)
	if err != nil {
		panic(err)
	}
	return epoch.Truncate(24 * time.Hour).Add(t.Sub(t.Truncate(24 * time.Hour)))
}

// cronOf returns a cron job that was created at noon.
func cronOf(t *testing.T, spec string) *batchv1.CronJob {
	t.Helper()
	c := &batchv1.CronJob{}
	text := fmt.Sprintf(`{metadata: {namespace: default, name: tick, uid: tick}, spec: {timeZone: UTC, %s}}`, spec)
	if err := yaml.UnmarshalStrict([]byte(text), c); err != nil {
		t.Fatal(err)
	}
	batch.CronJob().Default(c)
	c.CreationTimestamp = metav1.Time{Time: epoch}
	return c
}

// jobsOf returns the jobs of a text such as "12:01 Complete; manual". A time is the
// scheduled time of a run, and * marks a job that the status does not list.
func jobsOf(c *batchv1.CronJob, text string) []*batchv1.Job {
	var out []*batchv1.Job
	for part := range strings.SplitSeq(text, ";") {
		words := strings.Fields(part)
		if len(words) == 0 {
			continue
		}
		name, forgotten := strings.CutSuffix(words[0], "*")
		j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
		if strings.Contains(name, ":") {
			j = jobFor(c, at(name+":00"))
			j.Status.StartTime = &metav1.Time{Time: at(name + ":00")}
			if last := &c.Status.LastScheduleTime; !forgotten && (*last == nil || (*last).Time.Before(j.Status.StartTime.Time)) {
				*last = j.Status.StartTime
			}
		}
		j.UID = types.UID(name)
		if len(words) > 1 {
			j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobConditionType(words[1]), Status: corev1.ConditionTrue}}
		}
		if len(words) > 1 && words[1] == "Complete" {
			j.Status.CompletionTime = &metav1.Time{Time: j.Status.StartTime.Add(time.Second)}
		}
		if !forgotten && name != "manual" {
			c.Status.Active = append(c.Status.Active, corev1.ObjectReference{Name: j.Name, UID: j.UID})
		}
		out = append(out, j)
	}
	return out
}

// say describes a plan in one line.
func say(do actions) string {
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	var active []string
	for _, r := range do.status.Active {
		active = append(active, string(r.UID))
	}
	if len(active) > 0 {
		add("active %s", strings.Join(active, " "))
	}
	for _, j := range do.replace {
		add("replace %s", j.UID)
	}
	if do.create != nil {
		add("create %s", do.create.Annotations[batchv1.CronJobScheduledTimestampAnnotation][11:16])
	}
	for _, j := range do.expired {
		add("delete %s", j.UID)
	}
	for _, e := range do.events {
		add("%s", e.reason)
	}
	if do.requeueAfter > 0 {
		add("again in %v", do.requeueAfter-margin)
	}
	return strings.Join(out, "; ")
}

func TestPlan(t *testing.T) {
	const minutely = "schedule: '* * * * *', "
	for _, tt := range []struct{ name, spec, jobs, now, want string }{
		{"not yet", minutely, "", "12:00:30", "again in 30s"},
		{"due", minutely, "", "12:01:00", "create 12:01; again in 1m0s"},
		{"done", minutely, "12:01", "12:01:30", "active 12:01; again in 30s"},
		{"only the latest missed run", minutely, "", "12:40:10", "create 12:40; again in 50s"},
		{"too many missed runs", minutely, "", "14:00:00", "create 14:00; TooManyMissedTimes; again in 1m0s"},
		{"too many, but not within the deadline", minutely + "startingDeadlineSeconds: 600", "", "14:00:00",
			"create 14:00; again in 1m0s"},
		{"an interval", "schedule: '@every 7m'", "12:03", "14:00:00", "active 12:03; create 13:55; again in 2m0s"},
		{"many intervals", "schedule: '@every 1m'", "12:00", "18:00:30", "active 12:00; create 18:00; TooManyMissedTimes; again in 30s"},
		{"late, within the deadline", "schedule: '0 * * * *', startingDeadlineSeconds: 120", "", "13:02:00",
			"create 13:00; again in 58m0s"},
		{"too late", "schedule: '0 * * * *', startingDeadlineSeconds: 120", "", "13:02:01", "MissSchedule; again in 57m59s"},
		{"an interval with a deadline", "schedule: '@every 1h', startingDeadlineSeconds: 10", "", "13:00:00",
			"create 13:00; again in 1h0m0s"},

		{"allow", minutely, "12:01", "12:02:00", "active 12:01; create 12:02; again in 1m0s"},
		{"forbid", minutely + "concurrencyPolicy: Forbid", "12:01", "12:02:00", "active 12:01; JobAlreadyActive; again in 1m0s"},
		{"forbid: a forgotten run", minutely + "concurrencyPolicy: Forbid", "12:01*", "12:02:00",
			"active 12:01; JobAlreadyActive; again in 1m0s"},
		{"forbid: later, once it has ended", minutely + "concurrencyPolicy: Forbid", "12:01 Failed", "12:03:20",
			"create 12:03; SawCompletedJob; again in 40s"},
		{"replace", minutely + "concurrencyPolicy: Replace", "12:01", "12:02:00", "replace 12:01; create 12:02; again in 1m0s"},
		{"jobs of users do not count", minutely + "concurrencyPolicy: Replace", "manual", "12:02:00",
			"create 12:02; UnexpectedJob; again in 1m0s"},
		{"suspended", minutely + "suspend: true", "12:01", "12:05:00", "active 12:01"},
		{"a forgotten run is not repeated", minutely, "12:01* Complete", "12:01:10", "again in 50s"},

		{"history", minutely + "suspend: true",
			"12:01* Complete; 12:05* Complete; 12:02* Failed; 12:04* Complete; 12:06* Failed; 12:03* Complete",
			"12:10:00", "delete 12:01; delete 12:02"},
		{"no history", minutely + "suspend: true, successfulJobsHistoryLimit: 0, failedJobsHistoryLimit: 0",
			"12:01* Complete; 12:02* Failed; 12:03",
			"12:10:00", "active 12:03; delete 12:01; delete 12:02"},

		{"impossible date", "schedule: '59 23 31 2 *'", "", "12:10:00", "InvalidSchedule"},
		{"not a schedule", "schedule: 'now'", "", "12:10:00", "UnparseableSchedule"},
		{"old form of a time zone", "schedule: 'TZ=Asia/Tokyo 30 21 * * *'", "", "12:30:00",
			"create 12:30; UnsupportedSchedule; again in 24h0m0s"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := cronOf(t, tt.spec)
			if got := say(plan(state{cron: c, jobs: jobsOf(c, tt.jobs), now: at(tt.now)})); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

// TestTimeZone checks that the schedule follows its time zone, including daylight
// saving changes, and that an unknown zone starts nothing.
func TestTimeZone(t *testing.T) {
	c := cronOf(t, "schedule: '30 2 * * *'")
	zone := "Europe/Berlin"
	c.Spec.TimeZone = &zone
	c.CreationTimestamp.Time = time.Date(2030, 3, 29, 0, 0, 0, 0, time.UTC)
	var got []string
	for now := c.CreationTimestamp.Time; len(got) < 3; now = now.Add(time.Minute) {
		if do := plan(state{cron: c, now: now}); do.create != nil {
			got = append(got, do.create.Annotations[batchv1.CronJobScheduledTimestampAnnotation])
			c.Status.LastScheduleTime = &metav1.Time{Time: now}
		}
	}
	if s := strings.Join(got, " "); s != "2030-03-29T02:30:00+01:00 2030-03-30T02:30:00+01:00 2030-03-31T03:00:00+02:00" {
		t.Error(s)
	}
	zone = "Mars/Base"
	if got := say(plan(state{cron: c, now: epoch.AddDate(1, 0, 0)})); got != "UnknownTimeZone" {
		t.Error(got)
	}
}

// TestJobFor checks what a job gets from its cron job.
func TestJobFor(t *testing.T) {
	c := cronOf(t, "schedule: '@hourly', jobTemplate: {metadata: {labels: {a: b}, annotations: {c: d}}, spec: {completions: 3}}")
	j := jobFor(c, epoch)
	if j.Name != fmt.Sprint("tick-", epoch.Unix()/60) || j.Labels["a"] != "b" || j.Annotations["c"] != "d" ||
		j.Annotations["batch.kubernetes.io/cronjob-scheduled-timestamp"] != "2030-01-01T12:00:00Z" || *j.Spec.Completions != 3 ||
		!metav1.IsControlledBy(j, c) || len(c.Spec.JobTemplate.Annotations) != 1 {
		t.Errorf("%+v", j)
	}
}

// TestLastSuccess checks the times in the status.
func TestLastSuccess(t *testing.T) {
	c := cronOf(t, "schedule: '* * * * *', suspend: true")
	jobs := jobsOf(c, "12:03* Complete; 12:04* Complete; 12:05* Failed")
	s := plan(state{cron: c, jobs: jobs, now: epoch}).status
	if !s.LastScheduleTime.Time.Equal(at("12:05:00")) || !s.LastSuccessfulTime.Time.Equal(at("12:04:01")) {
		t.Errorf("%+v", s)
	}
}

func TestDaylightSavingChanges(t *testing.T) {
	const spring, autumn = "2030-03-31T00:45:00+01:00", "2030-10-27T00:45:00+02:00"
	for _, tt := range []struct{ schedule, from, want string }{
		{"30 2 * * *", spring, "03:00+02"},
		{"0,30 2,3 * * *", spring, "03:00+02 03:30+02"},
		{"30 * * * *", spring, "01:30+01 03:30+02 04:30+02"},
		{"30 2 * * *", autumn, "02:30+02"},
		{"30 2 25 10 *", "2026-10-25T00:45:00+02:00", "02:30+02"},
		{"30 2 29 3 *", "2026-03-29T00:45:00+01:00", "03:00+02"},
		{"0 1-3 * * *", autumn, "01:00+02 02:00+02 03:00+01"},
		{"30 * * * *", autumn, "01:30+02 02:30+02 02:30+01 03:30+01"},
		{"@hourly", autumn, "01:00+02 02:00+02 02:00+01 03:00+01"},
	} {
		c := cronOf(t, "schedule: '"+tt.schedule+"'")
		c.Spec.TimeZone = new("Europe/Berlin")
		from, err := time.Parse(time.RFC3339, tt.from)
		if err != nil {
			t.Fatal(err)
		}
		c.CreationTimestamp.Time = from
		end := from.Add(4 * time.Hour)
		if tt.from == spring {
			end = from.Add(3 * time.Hour)
		}
		var got []string
		for now := from; now.Before(end); now = now.Add(time.Minute) {
			if do := plan(state{cron: c, now: now}); do.create != nil {
				stamp := do.create.Annotations[batchv1.CronJobScheduledTimestampAnnotation]
				got = append(got, stamp[11:16]+stamp[19:22])
				c.Status.LastScheduleTime = &metav1.Time{Time: now}
			}
		}
		if s := strings.Join(got, " "); s != tt.want {
			t.Errorf("%s from %s: runs at %s, want %s", tt.schedule, tt.from, s, tt.want)
		}
	}
}

func TestRunsAfterTheClockWasAhead(t *testing.T) {
	future := metav1.Time{Time: epoch.AddDate(1, 0, 0)}
	for _, ran := range []bool{true, false} {
		c := cronOf(t, "schedule: '* * * * *'")
		var jobs []*batchv1.Job
		if ran {
			j := jobFor(c, future.Time)
			j.Status.CompletionTime = &future
			j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue}}
			jobs, c.Status.LastScheduleTime, c.Status.LastSuccessfulTime = append(jobs, j), &future, &future
		} else {
			c.CreationTimestamp = future
		}
		c.Status = plan(state{cron: c, jobs: jobs, now: at("12:00:30")}).status
		do := plan(state{cron: c, jobs: jobs, now: at("12:01:00")})
		if got := say(do); got != "create 12:01; again in 1m0s" || do.status.LastSuccessfulTime != nil {
			t.Errorf("ran=%v: %s; last success at %v", ran, got, do.status.LastSuccessfulTime)
		}
	}
}

// TestScheduleIsNotReadBeforeTheCreation checks the times that a user chooses. The library never gets past a day that a zone
// has skipped, as Samoa did on 30 December 2011.
func TestScheduleIsNotReadBeforeTheCreation(t *testing.T) {
	past := time.Date(2011, 12, 25, 0, 0, 0, 0, time.UTC)
	now := epoch.Add(3 * time.Hour)
	inSamoa := func() *batchv1.CronJob {
		c := cronOf(t, "schedule: '* * 2 * *'")
		c.Spec.TimeZone = new("Pacific/Apia")
		return c
	}
	const want = "create 04:00; TooManyMissedTimes; again in 1m0s"

	t.Run("the time of a job", func(t *testing.T) {
		c := inSamoa()
		j := jobFor(c, past)
		j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue}}
		if got := say(plan(state{cron: c, jobs: []*batchv1.Job{j}, now: now})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
	t.Run("the starting deadline", func(t *testing.T) {
		c := inSamoa()
		c.Spec.StartingDeadlineSeconds = new(int64(now.Sub(past).Seconds()))
		if got := say(plan(state{cron: c, now: now})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
