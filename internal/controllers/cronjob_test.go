package controllers_test

import (
	"fmt"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestCronJob checks that a cron job starts jobs, reports them, and that the jobs
// are deleted with the cron job.
func TestCronJob(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.codes["ok"] = 0
	c.make(&batchv1.CronJob{}, `{metadata: {name: tick, namespace: default}, spec: {schedule: "@every 1s",
		jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: ok}]}}}}}}`)
	testkit.Eventually(t, patience, func() error {
		cj, err := get[*batchv1.CronJob](c, "cronjobs.batch", "default", "tick")
		if err == nil && (cj.Status.LastScheduleTime == nil || cj.Status.LastSuccessfulTime == nil) {
			err = fmt.Errorf("status %+v", cj.Status)
		}
		return err
	})
	runs := list[*batchv1.Job](c, "jobs.batch", "default")
	if len(runs) == 0 {
		t.Fatal("no jobs")
	}
	c.wantEvents("tick", "Normal SuccessfulCreate Created job "+runs[0].Name)
	background := metav1.DeletePropagationBackground
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "cronjobs.batch", Namespace: "default", Name: "tick"},
		metav1.DeleteOptions{PropagationPolicy: &background}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		return c.left("default", []string{"jobs.batch", "pods"}, func(*api.Record) bool { return true })
	})
}
