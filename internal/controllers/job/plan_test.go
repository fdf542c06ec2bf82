package job

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api/jobs"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// jobOf returns a job with the given spec and status, and defaults.
func jobOf(t *testing.T, spec, status string) *batchv1.Job {
	t.Helper()
	j := &batchv1.Job{}
	text := fmt.Sprintf(`{metadata: {namespace: default, name: work, uid: work}, spec: %s, status: %s}`, spec, status)
	if err := yaml.UnmarshalStrict([]byte(text), j); err != nil {
		t.Fatal(err)
	}
	batch.Job().Default(j)
	if j.Status.StartTime == nil && !*j.Spec.Suspend {
		j.Status.StartTime = &metav1.Time{Time: epoch.Add(-time.Minute)}
	}
	return j
}

// podsOf returns the pods of a text such as "a Running #0; b Failed ago=5s".
func podsOf(t *testing.T, text string) []*corev1.Pod {
	t.Helper()
	var out []*corev1.Pod
	for part := range strings.SplitSeq(text, ";") {
		words := strings.Fields(part)
		if len(words) == 0 {
			continue
		}
		out = append(out, podOf(t, words))
	}
	return out
}

func podOf(t *testing.T, words []string) *corev1.Pod {
	t.Helper()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "default", Name: words[0], UID: types.UID(words[0]), Finalizers: []string{batchv1.JobTrackingFinalizer},
		Annotations: map[string]string{}, CreationTimestamp: metav1.Time{Time: epoch.Add(-time.Hour)},
	}, Spec: corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{Phase: corev1.PodPhase(words[1])}}
	c := corev1.ContainerStatus{Name: "c"}
	end := corev1.ContainerStateTerminated{FinishedAt: metav1.Time{Time: epoch.Add(-time.Hour)}}
	if words[1] == "Failed" {
		end.ExitCode = 1
	}
	for _, w := range words[2:] {
		key, value, _ := strings.Cut(w, "=")
		switch n, _ := strconv.Atoi(value); {
		case w[0] == '#':
			p.Annotations[batchv1.JobCompletionIndexAnnotation] = w[1:]
		case key == "exit":
			end.ExitCode = int32(n)
		case key == "tries":
			p.Annotations[batchv1.JobIndexFailureCountAnnotation] = value
		case key == "restarts":
			c.RestartCount = int32(n)
		case key == "ago":
			end.FinishedAt.Time = epoch.Add(-time.Duration(n) * time.Second)
		case key == "deleted":
			p.DeletionTimestamp = &metav1.Time{Time: epoch.Add(-time.Duration(n) * time.Second)}
		case w == "counted":
			p.Finalizers = nil
		case w == "evicted":
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}
		default:
			t.Fatalf("unknown word %s", w)
		}
	}
	if words[1] == "Failed" || words[1] == "Succeeded" {
		c.State.Terminated = &end
	}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{c}
	return p
}

// say describes a plan in one line.
func say(j *batchv1.Job, do actions) string {
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	list := func(what string, pods []*corev1.Pod) {
		var names []string
		for _, p := range pods {
			names = append(names, p.Name)
		}
		slices.Sort(names)
		if len(names) > 0 {
			add("%s %s", what, strings.Join(names, " "))
		}
	}
	list("discard", do.discard)
	list("kill", do.kill)
	if indexed(&j.Spec) && len(do.create) > 0 {
		var all []int
		for _, n := range do.create {
			all = append(all, n.index)
		}
		add("create %v", all)
	} else if len(do.create) > 0 {
		add("create %d", len(do.create))
	}
	list("count", do.counted)
	s := &do.status
	if s.Succeeded != j.Status.Succeeded || s.Failed != j.Status.Failed {
		add("%d succeeded, %d failed", s.Succeeded, s.Failed)
	}
	if s.CompletedIndexes != j.Status.CompletedIndexes {
		add("completed %s", s.CompletedIndexes)
	}
	if s.FailedIndexes != nil && *s.FailedIndexes != "" {
		add("lost %s", *s.FailedIndexes)
	}
	for _, c := range s.Conditions {
		if old := condition(&j.Status, c.Type); old == nil || old.Status != c.Status {
			add("%s=%s %s: %s", c.Type, c.Status, c.Reason, c.Message)
		}
	}
	for _, e := range do.events {
		add("event %s %s", e.kind, e.reason)
	}
	if do.requeueAfter > 0 {
		add("again in %v", do.requeueAfter)
	}
	return strings.Join(out, "; ")
}

// TestDrainEndsNoServer has a server that exits with 0 on SIGTERM.
func TestDrainEndsNoServer(t *testing.T) {
	const complete = "count a; SuccessCriteriaMet=True CompletionsReached: Reached expected number of succeeded pods"
	for _, tt := range []struct{ annotation, pods, want string }{
		{"true", "a Running deleted=1", ""},
		{"true", "a Succeeded deleted=1", "create 1; count a"},
		{"true", "a Succeeded", complete},
		{"", "a Succeeded deleted=1", complete},
	} {
		j := jobOf(t, "{podReplacementPolicy: Failed}", "{}")
		j.Annotations = map[string]string{jobs.ReplaceDeletedPods: tt.annotation}
		if got := say(j, plan(state{job: j, pods: podsOf(t, tt.pods), now: epoch})); got != tt.want {
			t.Errorf("%s, with the annotation %q: got %q, want %q", tt.pods, tt.annotation, got, tt.want)
		}
	}
}

// TestStoppedServerGetsNoBackoff has a server that SIGTERM kills. No success would ever reset its back-off.
func TestStoppedServerGetsNoBackoff(t *testing.T) {
	for _, tt := range []struct {
		annotation, pods string
		failures         int
	}{
		{"true", "a Failed deleted=1", 0},
		{"true", "a Failed", 1},
		{"", "a Failed deleted=1", 1},
	} {
		j := jobOf(t, "{podReplacementPolicy: Failed}", "{}")
		j.Annotations = map[string]string{jobs.ReplaceDeletedPods: tt.annotation}
		if got := plan(state{job: j, pods: podsOf(t, tt.pods), now: epoch}).failures.n; got != tt.failures {
			t.Errorf("%s, with the annotation %q: the back-off counts %d failures, want %d", tt.pods, tt.annotation, got, tt.failures)
		}
	}
}

func TestPlan(t *testing.T) {
	const (
		reached = "Reached expected number of succeeded pods"
		backoff = "FailureTarget=True BackoffLimitExceeded: Job has reached the specified backoff limit"
		met     = "{conditions: [{type: SuccessCriteriaMet, status: 'True', reason: CompletionsReached}]}"
		target  = "{conditions: [{type: FailureTarget, status: 'True', reason: DeadlineExceeded}]}"
		indexes = "completionMode: Indexed, "
		ignore  = "podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}, " +
			"{action: FailJob, onExitCodes: {operator: In, values: [42]}}, " +
			"{action: FailIndex, onExitCodes: {operator: NotIn, values: [1, 2, 3]}}, {action: Count, onExitCodes: {operator: In, values: " +
			"[1]}}]}"
	)
	for _, tt := range []struct{ name, spec, status, pods, want string }{
		{"one pod by default", "{}", "{}", "", "create 1"},
		{"as many at once as parallelism allows", "{parallelism: 2, completions: 5}", "{}", "a Running", "create 1"},
		{"no more than completions need", "{parallelism: 5, completions: 5}", "{succeeded: 3}", "a Running", "create 1"},
		{"parallelism 0 pauses", "{parallelism: 0, completions: 2}", "{}", "a Running", "discard a"},
		{"lower parallelism deletes what is missed least", "{parallelism: 1, completions: 5}", "{}", "a Running; b Pending", "discard b"},
		{"zero completions", "{completions: 0}", "{}", "", "SuccessCriteriaMet=True CompletionsReached: " + reached},

		{"work queue starts", "{parallelism: 3}", "{}", "a Running", "create 2"},
		{"work queue ends after a success", "{parallelism: 3}", "{}", "a Running; b Succeeded", "count b"},
		{"work queue does not replace after that", "{parallelism: 3}", "{succeeded: 1}", "a Running", ""},
		{"work queue is complete", "{parallelism: 3}", "{succeeded: 1}", "a Failed",
			"count a; SuccessCriteriaMet=True CompletionsReached: " + reached},

		{"a success is listed first", "{completions: 2}", "{}", "a Succeeded", "create 1; count a"},
		{"then counted", "{completions: 2}", "{uncountedTerminatedPods: {succeeded: [a]}}", "a Succeeded counted",
			"create 1; 1 succeeded, 0 failed"},
		{"also if the pod is gone", "{completions: 2}", "{uncountedTerminatedPods: {succeeded: [a], failed: [b]}}", "",
			"create 1; 1 succeeded, 1 failed"},
		{"never twice", "{completions: 2}", "{uncountedTerminatedPods: {succeeded: [a]}}", "a Succeeded", "create 1; count a"},
		{"the last success", "{completions: 2}", "{succeeded: 1}", "a Succeeded",
			"count a; SuccessCriteriaMet=True CompletionsReached: " + reached},
		{"complete once all are counted", "{}", met[:1] + "uncountedTerminatedPods: {succeeded: [a]}, " + met[1:], "a Succeeded counted",
			"1 succeeded, 0 failed; Complete=True CompletionsReached: ; event Normal Completed"},
		{"not while a pod is terminating", "{}", met[:1] + "succeeded: 1, " + met[1:], "a Running deleted=1 counted", ""},
		{"surplus pods end with the job", "{}", met[:1] + "succeeded: 1, " + met[1:], "a Running", "discard a"},
		{"too many successes", "{}", met[:1] + "succeeded: 2, " + met[1:], "",
			"Complete=True CompletionsReached: ; event Warning TooManySucceededPods; event Normal Completed"},

		{"first failure: 10 s", "{}", "{}", "a Failed ago=4", "count a; again in 6s"},
		{"after the pause", "{}", "{}", "a Failed ago=10", "create 1; count a"},
		{"third failure: 40 s", "{}", "{}", "a Failed ago=50; b Failed ago=30; c Failed ago=10", "count a b c; again in 30s"},
		{"a success resets the pause", "{completions: 5}", "{}", "a Failed ago=50; b Succeeded ago=20; c Failed ago=4",
			"count a b c; again in 6s"},
		{"too many failures", "{parallelism: 2, completions: 3, backoffLimit: 1}", "{failed: 1}", "a Failed; b Running",
			"kill b; count a; " + backoff},
		{"as many as allowed", "{backoffLimit: 1}", "{}", "a Failed", "create 1; count a"},
		{"killed pods have failed", "{}", target, "a Running deleted=0", "count a"},
		{"failed", "{}", target, "", "Failed=True DeadlineExceeded: ; event Warning DeadlineExceeded"},
		{"restarts in place count", "{backoffLimit: 3, template: {spec: {restartPolicy: OnFailure}}}", "{}", "a Running restarts=3",
			"kill a; " + backoff},
		{"any restart with limit 0", "{backoffLimit: 0, template: {spec: {restartPolicy: OnFailure}}}", "{}", "a Running restarts=1",
			"kill a; " + backoff},
		{"restarts below the limit", "{backoffLimit: 3, template: {spec: {restartPolicy: OnFailure}}}", "{}", "a Running restarts=2", ""},

		{"a deleted pod has failed", "{}", "{}", "a Running deleted=20", "create 1; count a"},
		{"and counts to the limit", "{backoffLimit: 0}", "{}", "a Running deleted=20", "count a; " + backoff},
		{"replacement only when failed", "{podReplacementPolicy: Failed}", "{}", "a Running deleted=20", ""},
		{"which it now has", "{podReplacementPolicy: Failed}", "{}", "a Failed deleted=20", "create 1; count a"},

		{"deadline ahead", "{activeDeadlineSeconds: 90}", "{}", "a Running", "again in 30s"},
		{"deadline passed", "{activeDeadlineSeconds: 60}", "{}", "a Running",
			"kill a; FailureTarget=True DeadlineExceeded: Job was active longer than specified deadline"},
		{"no deadline while suspended", "{activeDeadlineSeconds: 60, suspend: true}", "{conditions: [{type: Suspended, status: 'True'}]}",
			"", ""},

		{"suspend", "{suspend: true}", "{startTime: '2029-01-01T00:00:00Z'}", "a Running",
			"discard a; Suspended=True JobSuspended: Job suspended; event Normal Suspended"},
		{"resume", "{}", "{conditions: [{type: Suspended, status: 'True'}]}", "",
			"create 1; Suspended=False JobResumed: Job resumed; event Normal Resumed"},

		{"lowest missing indexes first", "{" + indexes + "parallelism: 3, completions: 6}", "{completedIndexes: '1'}", "a Running #2",
			"create [0 3]; 1 succeeded, 0 failed"},
		{"an index is complete at once", "{" + indexes + "completions: 5}", "{completedIndexes: '0,2', succeeded: 2}", "a Succeeded #1",
			"create [3]; count a; 3 succeeded, 0 failed; completed 0-2"},
		{"one pod per index", "{" + indexes + "parallelism: 3, completions: 3}", "{}", "a Running #0; b Pending #0; c Running #7",
			"discard b c"},
		{"scaled down", "{" + indexes + "parallelism: 2, completions: 2}", "{completedIndexes: '0,3', succeeded: 2}", "a Running #1",
			"1 succeeded, 0 failed; completed 0"},
		{"pods without an index do not count", "{" + indexes + "completions: 2}", "{}", "a Succeeded; b Failed", "create [0]; count a b"},
		{"terminating pods keep their index", "{" + indexes + "parallelism: 2, completions: 3, podReplacementPolicy: Failed}", "{}",
			"a Running #0 deleted=9", "create [1]"},

		{"an index is tried again", "{" + indexes + "completions: 2, backoffLimitPerIndex: 1}", "{}", "a Failed #0", "create [0]"},
		{"with its own pause", "{" + indexes + "completions: 2, parallelism: 2, backoffLimitPerIndex: 2}", "{}",
			"a Failed #0 tries=1 ago=5", "create [1]; again in 15s"},
		{"its failure counts once it is replaced", "{" + indexes + "completions: 2, backoffLimitPerIndex: 1}", "{}",
			"a Failed #0; b Running #0 tries=1", "count a"},
		{"an index fails for good", "{" + indexes + "completions: 2, backoffLimitPerIndex: 1}", "{}", "a Failed #0 tries=1",
			"create [1]; count a; lost 0"},
		{"all indexes ended", "{" + indexes + "completions: 2, backoffLimitPerIndex: 0}", "{succeeded: 1, completedIndexes: '1'}",
			"a Failed #0", "count a; lost 0; FailureTarget=True FailedIndexes: Job has failed indexes"},
		{"too many failed indexes", "{" + indexes + "completions: 3, parallelism: 2, backoffLimitPerIndex: 0, maxFailedIndexes: 0}", "{}",
			"a Failed #0; b Running #1", "kill b; count a; lost 0; " +
				"FailureTarget=True MaxFailedIndexesExceeded: Job has exceeded the specified maximal number of failed indexes"},
		{"a failed index cannot succeed", "{" + indexes + "completions: 3, backoffLimitPerIndex: 0}", "{failedIndexes: '0'}",
			"a Succeeded #0", "create [1]; count a; lost 0"},

		{"policy: ignore", "{backoffLimit: 0, " + ignore + "}", "{}", "a Failed exit=42 evicted", "create 1; count a"},
		{"policy: fail the job", "{" + ignore + "}", "{}", "a Failed exit=42", "count a; FailureTarget=True PodFailurePolicy: " +
			"Container c for pod default/a failed with exit code 42 matching FailJob rule at index 1"},
		{"policy: fail the index", "{" + indexes + "completions: 2, backoffLimitPerIndex: 5, " + ignore + "}", "{}", "a Failed #0 exit=9",
			"create [1]; count a; lost 0"},
		{"policy: count", "{backoffLimit: 0, " + ignore + "}", "{}", "a Failed exit=1", "count a; " + backoff},
		{"policy: no match counts", "{backoffLimit: 0, " + ignore + "}", "{}", "a Failed exit=2", "count a; " + backoff},
		{"policy: a condition fails the job",
			"{podFailurePolicy: {rules: [{action: FailJob, onPodConditions: [{type: DisruptionTarget}]}]}}", "{}", "a Failed evicted",
			"count a; FailureTarget=True PodFailurePolicy: Pod default/a has condition DisruptionTarget matching FailJob rule at index 0"},

		{"success: listed indexes",
			"{" + indexes + "completions: 4, parallelism: 4, successPolicy: {rules: [{succeededIndexes: '0,2-3'}]}}",
			"{}", "a Succeeded #0; b Running #1; c Succeeded #2; d Succeeded #3",
			"discard b; count a c d; 3 succeeded, 0 failed; completed 0,2,3; SuccessCriteriaMet=True SuccessPolicy: " +
				"Matched rules at index 0"},
		{"success: not all of them",
			"{" + indexes + "completions: 4, parallelism: 2, successPolicy: {rules: [{succeededIndexes: '0,2-3'}]}}",
			"{}", "a Succeeded #0; b Running #1; c Succeeded #2",
			"create [3]; count a c; 2 succeeded, 0 failed; completed 0,2"},
		{"success: a number of them", "{" + indexes + "completions: 4, parallelism: 2, successPolicy: {rules: " +
			"[{succeededCount: 3}, {succeededIndexes: '0-2', succeededCount: 1}]}}", "{}", "a Succeeded #2; b Running #1",
			"discard b; count a; 1 succeeded, 0 failed; completed 2; SuccessCriteriaMet=True SuccessPolicy: Matched rules at index 1"},
		{"success beats a later failure", "{backoffLimit: 0}", met, "a Failed; b Running", "discard b; count a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			j := jobOf(t, tt.spec, tt.status)
			if got := say(j, plan(state{job: j, pods: podsOf(t, tt.pods), now: epoch})); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

func TestCompletesAfterTheClockWasSetBack(t *testing.T) {
	j := jobOf(t, `{}`, `{startTime: "2031-01-01T00:00:00Z", succeeded: 1,
  conditions: [{type: SuccessCriteriaMet, status: "True", reason: CompletionsReached}]}`)
	s := plan(state{job: j, now: epoch}).status
	if s.CompletionTime == nil || s.CompletionTime.Before(s.StartTime) {
		t.Errorf("started at %v, completed at %v", s.StartTime, s.CompletionTime)
	}
}

func TestBacksOffAfterTheClockWasSetBack(t *testing.T) {
	failed := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodFailed}}
	failed.UID, failed.CreationTimestamp.Time, failed.Finalizers = "a", epoch, []string{batchv1.JobTrackingFinalizer}
	s := state{job: jobOf(t, `{}`, `{failed: 1}`), before: failures{1, epoch.AddDate(1, 0, 0)}, now: epoch}
	if do := plan(s); len(do.create) != 1 {
		t.Errorf("waits %v for a failure in the future", do.requeueAfter)
	}
	s.pods = []*corev1.Pod{failed}
	if do := plan(s); len(do.create) != 0 || do.requeueAfter != 2*firstPause {
		t.Errorf("after the next failure: creates %d pods, waits %v", len(do.create), do.requeueAfter)
	}
}
