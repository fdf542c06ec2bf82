package apiserver_test

import (
	"fmt"
	"slices"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestJobDeletedWithoutPolicy checks that deleting a job without a policy keeps
// its pods and returns a warning.
func TestJobDeletedWithoutPolicy(t *testing.T) {
	c := local(t)
	for name, policies := range map[string]*metav1.DeleteOptions{"plain": {}, "background": nil} {
		c.must(c.create("jobs.batch", "demo",
			`{metadata: {name: `+name+`}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}`))
		o := policy(metav1.DeletePropagationBackground)
		if policies != nil {
			o = *policies
		}
		d, err := c.delete("jobs.batch", "demo", name, o)
		if err != nil {
			t.Fatal(err)
		}
		if warned := len(d.Warnings) == 1; warned != (policies != nil) || d.Gone == warned {
			t.Errorf("%s: gone %v, warnings %q", name, d.Gone, d.Warnings)
		}
		if policies == nil {
			continue
		}
		if obj, err := c.get("jobs.batch", "demo", name); err != nil ||
			!slices.Contains(obj.GetFinalizers(), metav1.FinalizerOrphanDependents) {
			t.Errorf("%s: %+v, %v; want the orphan finalizer", name, obj, err)
		}
	}
}

// TestSuspendedJobsChange checks that the resources of a Job's pods can change only while it is suspended and has no active pods.
func TestSuspendedJobsChange(t *testing.T) {
	c := local(t)
	const ran = `startTime: "2020-01-01T00:00:00Z"`
	const stopped = ran + `, conditions: [{type: Suspended, status: "True"}]`
	for i, tt := range []struct {
		suspend bool
		status  string
		may     bool
	}{{true, "", true}, {true, stopped, true}, {true, ran, false}, {true, stopped + ", active: 1", false}, {false, "", false}} {
		j := c.must(c.create("jobs.batch", "demo", fmt.Sprintf(`{metadata: {name: j%d}, spec: {suspend: %t,
			template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}`, i, tt.suspend))).(*batchv1.Job).DeepCopy()
		j.Status = c.read("jobs.batch", "{status: {"+tt.status+"}}").(*batchv1.Job).Status
		j = c.must(c.update("jobs.batch", j, "status")).(*batchv1.Job).DeepCopy()
		j.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"cpu": resource.MustParse("1")}
		if _, err := c.update("jobs.batch", j, ""); (err == nil) != tt.may {
			t.Errorf("%+v: update: %v, want allowed: %v", tt, err, tt.may)
		}
	}
}
