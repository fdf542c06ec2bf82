package controllers_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

// startJob creates a job. Its pods end at once if the image is ok or exit-N.
func (c *cluster) startJob(name, image, spec string) {
	c.t.Helper()
	if spec != "" {
		spec = ", " + spec
	}
	c.make(&batchv1.Job{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {template: {spec: {restartPolicy: Never,
		containers: [{name: c, image: %q}]}}%s}}`, name, image, spec))
}

// wantJob waits for the conditions and numbers of a job.
func (c *cluster) wantJob(name, want string) *batchv1.Job {
	c.t.Helper()
	var j *batchv1.Job
	testkit.Eventually(c.t, patience, func() (err error) {
		if j, err = get[*batchv1.Job](c, "jobs.batch", "default", name); err != nil {
			return err
		}
		s := &j.Status
		got := fmt.Sprintf("%d active, %d succeeded, %d failed", s.Active, s.Succeeded, s.Failed)
		for _, cond := range s.Conditions {
			got += fmt.Sprintf(", %s %s", cond.Type, cond.Reason)
		}
		if got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
	return j
}

// podsOf returns the pods of a job, sorted by name.
func (c *cluster) podsOf(name string) []*corev1.Pod {
	c.t.Helper()
	return slices.DeleteFunc(list[*corev1.Pod](c, "pods", "default"), func(p *corev1.Pod) bool { return p.Labels["job-name"] != name })
}

// wantEvents waits for the Events about an object.
func (c *cluster) wantEvents(name string, want ...string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		seen := map[string]bool{}
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.InvolvedObject.Name == name {
				seen[fmt.Sprintf("%s %s %s", e.Type, e.Reason, e.Message)] = true
			}
		}
		for _, wanted := range want {
			if !seen[wanted] {
				return fmt.Errorf("no Event %s among %v", wanted, seen)
			}
		}
		return nil
	})
}

// TestJob checks how an indexed job runs to its end and how its pods learn their index.
func TestJob(t *testing.T) { inFakeTime(t, testJob) }

func testJob(t *testing.T, c *cluster) {
	c.node("n1")
	c.codes["ok"] = 0
	c.startJob("work", "ok", "completions: 3, parallelism: 2, completionMode: Indexed")
	j := c.wantJob("work", "0 active, 3 succeeded, 0 failed, SuccessCriteriaMet CompletionsReached, Complete CompletionsReached")
	if j.Status.CompletedIndexes != "0-2" || j.Status.CompletionTime == nil || len(j.Status.UncountedTerminatedPods.Succeeded) > 0 {
		t.Errorf("status %+v", j.Status)
	}
	pods := c.podsOf("work")
	for i, p := range pods {
		index := fmt.Sprint(i)
		env := p.Spec.Containers[0].Env
		if !strings.HasPrefix(p.Name, "work-"+index+"-") || p.Spec.Hostname != "work-"+index ||
			p.Labels[batchv1.JobCompletionIndexAnnotation] != index || p.Annotations[batchv1.JobCompletionIndexAnnotation] != index ||
			len(p.Finalizers) > 0 || !metav1.IsControlledBy(p, j) || len(env) != 1 || env[0].Name != "JOB_COMPLETION_INDEX" {
			t.Errorf("pod %+v with %+v", p.ObjectMeta, p.Spec)
		}
	}
	if len(pods) != 3 {
		t.Fatalf("%d pods", len(pods))
	}
	c.wantEvents("work", "Normal SuccessfulCreate Created pod: "+pods[0].Name, "Normal Completed Job completed")
}

// TestJobFails checks that a policy ends a job at the first failure, and that its
// other pods end.
func TestJobFails(t *testing.T) { inFakeTime(t, testJobFails) }

func testJobFails(t *testing.T, c *cluster) {
	c.node("n1")
	c.startJob("work", "runs", `parallelism: 3, completions: 3,
		podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [42]}}]}`)
	c.wantJob("work", "3 active, 0 succeeded, 0 failed")
	p := c.podsOf("work")[0]
	if err := c.admin.ReportPod(t.Context(), "default", p.Name, string(p.UID), ended(p, 42)); err != nil {
		t.Fatal(err)
	}
	c.wantJob("work", "0 active, 0 succeeded, 3 failed, FailureTarget PodFailurePolicy, Failed PodFailurePolicy")
	if left := c.podsOf("work"); len(left) != 1 || left[0].Name != p.Name {
		t.Errorf("left are %d pods", len(left))
	}
	c.wantEvents("work", "Warning PodFailurePolicy Container c for pod default/"+p.Name+
		" failed with exit code 42 matching FailJob rule at index 0")
}

// TestJobSuspended checks that a suspended job has no pods, that its deleted pods
// do not count as failed, and that the job can be resumed.
func TestJobSuspended(t *testing.T) { inFakeTime(t, testJobSuspended) }

func testJobSuspended(t *testing.T, c *cluster) {
	c.node("n1")
	suspend := func(yes bool) {
		t.Helper()
		change(c, "jobs.batch", "default", "work", func(j *batchv1.Job) { j.Spec.Suspend = &yes })
	}
	c.startJob("work", "runs", "parallelism: 2, completions: 2")
	c.wantJob("work", "2 active, 0 succeeded, 0 failed")
	suspend(true)
	if j := c.wantJob("work", "0 active, 0 succeeded, 0 failed, Suspended JobSuspended"); j.Status.StartTime != nil {
		t.Errorf("started at %v", j.Status.StartTime)
	}
	suspend(false)
	c.wantJob("work", "2 active, 0 succeeded, 0 failed, Suspended JobResumed")
	c.wantEvents("work", "Normal Suspended Job suspended", "Normal Resumed Job resumed")
}

// TestJobAdoptsAndReleases checks that a job adopts its orphans again, and replaces
// pods that lose its labels.
func TestJobAdoptsAndReleases(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.startJob("work", "runs", "parallelism: 2, completions: 2")
	j := c.wantJob("work", "2 active, 0 succeeded, 0 failed")
	name := c.podsOf("work")[0].Name
	state := func(adopted bool) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			p, err := get[*corev1.Pod](c, "pods", "default", name)
			if err == nil && (metav1.IsControlledBy(p, j) != adopted || len(p.Finalizers) > 0 != adopted) {
				err = fmt.Errorf("the pod's metadata is %+v", p.ObjectMeta)
			}
			return err
		})
	}
	change(c, "pods", "default", name, func(p *corev1.Pod) { p.OwnerReferences = nil })
	state(true)
	change(c, "pods", "default", name, func(p *corev1.Pod) { p.Labels = nil })
	state(false)
	testkit.Eventually(t, patience, func() error {
		if pods := c.podsOf("work"); len(pods) != 2 {
			return fmt.Errorf("%d pods", len(pods))
		}
		return nil
	})
	c.wantJob("work", "2 active, 0 succeeded, 0 failed")
}

// TestDeletedJob checks that the pods of a deleted job are deleted or orphaned,
// and never kept by their finalizer.
func TestDeletedJob(t *testing.T) {
	for _, tt := range []struct {
		policy metav1.DeletionPropagation
		left   int
	}{{metav1.DeletePropagationBackground, 0}, {metav1.DeletePropagationForeground, 0}, {metav1.DeletePropagationOrphan, 2}} {
		t.Run(string(tt.policy), func(t *testing.T) {
			inFakeTime(t, func(t *testing.T, c *cluster) {
				c.node("n1")
				c.startJob("work", "runs", "parallelism: 2, completions: 2")
				c.wantJob("work", "2 active, 0 succeeded, 0 failed")
				if err := c.admin.Delete(t.Context(), api.Key{Resource: "jobs.batch", Namespace: "default", Name: "work"},
					metav1.DeleteOptions{PropagationPolicy: &tt.policy}); err != nil {
					t.Fatal(err)
				}
				testkit.Eventually(t, patience, func() error {
					if _, err := get[*batchv1.Job](c, "jobs.batch", "default", "work"); !errors.Is(err, apierr.ErrNotFound) {
						return fmt.Errorf("the job still exists: %v", err)
					}
					pods := c.podsOf("work")
					for _, p := range pods {
						if len(p.Finalizers) > 0 || len(p.OwnerReferences) > 0 {
							return fmt.Errorf("left is %+v", p.ObjectMeta)
						}
					}
					if len(pods) != tt.left {
						return fmt.Errorf("%d pods are left", len(pods))
					}
					return nil
				})
			})
		})
	}
}

// TestJobExpires checks that a finished job and its pods are deleted after
// ttlSecondsAfterFinished, and that other jobs are kept.
func TestJobExpires(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.codes["ok"] = 0
	c.startJob("kept", "ok", "")
	c.startJob("short", "ok", "ttlSecondsAfterFinished: 1")
	testkit.Eventually(t, patience, func() error {
		if _, err := get[*batchv1.Job](c, "jobs.batch", "default", "short"); !errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("it still exists: %v", err)
		}
		return nil
	})
	c.wantJob("kept", "0 active, 1 succeeded, 0 failed, SuccessCriteriaMet CompletionsReached, Complete CompletionsReached")
	if n := len(c.podsOf("short")); n > 0 || len(c.podsOf("kept")) != 1 {
		t.Errorf("%d pods of the deleted job are left, and %d of the other", n, len(c.podsOf("kept")))
	}
}
