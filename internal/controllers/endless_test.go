package controllers_test

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// expectAtMost fails as soon as the store has more than limit objects of a resource, within the next second.
func expectAtMost(c *cluster, resource string, limit int) {
	c.t.Helper()
	for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		snap := must(c.store.Snapshot(c.t.Context(), store.At{Level: store.Any}))
		if n := snap.Count(resource, "default"); n > limit {
			c.t.Fatalf("got %d %s, want at most %d", n, resource, limit)
		}
	}
}

// A controller would release an object that it does not select, and create another.
func TestNothingIsCreatedOutsideTheSelector(t *testing.T) {
	const without = `selector: {matchExpressions: [{key: %s, operator: DoesNotExist}]}`
	for _, tt := range []struct {
		name     string
		obj      api.Object
		spec     string
		restart  string
		resource string
	}{
		{"DaemonSet", &appsv1.DaemonSet{}, fmt.Sprintf(without, "controller-revision-hash"), "Always", revisions},
		{"StatefulSet", &appsv1.StatefulSet{}, fmt.Sprintf(without, "controller-revision-hash"), "Always", revisions},
		{"Deployment", &appsv1.Deployment{}, `selector: {matchLabels: {pod-template-hash: a}}`, "Always", "replicasets.apps"},
		{"Job", &batchv1.Job{}, `manualSelector: true, completionMode: Indexed, completions: 1, ` +
			fmt.Sprintf(without, batchv1.JobCompletionIndexAnnotation), "Never", "pods"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t, nil)
			c.make(tt.obj, fmt.Sprintf(`{metadata: {name: odd, namespace: default}, spec: {%s, template: {
				metadata: {labels: {pod-template-hash: a}}, spec: {restartPolicy: %s, containers: [{name: c, image: a}]}}}}`,
				tt.spec, tt.restart))
			expectAtMost(c, tt.resource, 1)
		})
	}
}

func TestTemplateThatJSONChangesHasOneRevision(t *testing.T) {
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&appsv1.DaemonSet{}, `{metadata: {name: odd, namespace: default}, spec: {selector: {matchLabels: {app: odd}},
		template: {metadata: {labels: {app: odd}}, spec: {containers: [{name: c, image: a}]}}}}`)
	daemonsRun(c, "odd", "a", "n1")
	change(c, daemons, "default", "odd", func(d *appsv1.DaemonSet) {
		d.Spec.Template.ManagedFields = []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1(`{"f:b":{},"f:a":{}}`)}}
	})
	expectAtMost(c, revisions, 2)
}
