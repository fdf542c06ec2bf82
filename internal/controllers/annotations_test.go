package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestAutoRollback applies a template whose pods never become ready. It must be rolled back.
// The next template must apply without force, and must not inherit fields of the restored template.
func TestAutoRollback(t *testing.T) {
	for _, strategy := range []string{"RollingUpdate", "Recreate"} {
		t.Run(strategy, func(t *testing.T) { // in real time, a good rollout may miss the deadline
			inFakeTime(t, func(t *testing.T, c *cluster) { autoRollback(t, c, strategy) })
		})
	}
}

// applyRollingBack applies a Deployment that rolls back automatically, as a GitOps tool does.
func applyRollingBack(c *cluster, strategy, image string) {
	c.t.Helper()
	text := fmt.Sprintf(deployed, 2)
	text = strings.Replace(text, "metadata: {", `apiVersion: apps/v1, kind: Deployment,
		metadata: {annotations: {wherry.dev/auto-rollback: "true"}, `, 1)
	text = strings.Replace(text, "replicas: 2", "replicas: 2, progressDeadlineSeconds: 1, strategy: {type: "+strategy+"}", 1)
	if image == "web:1" {
		text = strings.Replace(text, "{name: c, ", "{name: c, env: [{name: OLD, value: x}], ", 1)
	}
	target := api.Target{Group: "apps", Version: "v1", Resource: "deployments", Namespace: "default", Name: "web"}
	_, err := c.api.Patch(c.t.Context(), testcluster.Admin, target, types.ApplyPatchType,
		[]byte(strings.Replace(text, "web:1", image, 1)), api.WriteOptions{FieldManager: "tool"})
	if err != nil {
		c.t.Fatal(err)
	}
}

// TestRollbackDoesNotFightATool applies a bad template again and again. The Deployment must come to rest with that template, a
// failed rollout and the good pods, and must leave this state in each of the ways that the manual names.
func TestRollbackDoesNotFightATool(t *testing.T) {
	exits := []struct {
		name  string
		leave func(c *cluster, strategy string)
		image string
	}{
		{"revert", func(c *cluster, strategy string) { applyRollingBack(c, strategy, "web:1") }, "web:1"},
		{"correct", func(c *cluster, strategy string) { applyRollingBack(c, strategy, "web:2") }, "web:2"},
		{"retry", func(c *cluster, _ string) {
			c.mu.Lock()
			delete(c.sick, "web:bad")
			c.mu.Unlock()
			change(c, "deployments.apps", "default", "web", func(d *appsv1.Deployment) { delete(d.Annotations, "wherry.dev/rolled-back") })
		}, "web:bad"},
	}
	for _, strategy := range []string{"RollingUpdate", "Recreate"} {
		for _, exit := range exits {
			t.Run(strategy+"/"+exit.name, func(t *testing.T) {
				inFakeTime(t, func(t *testing.T, c *cluster) {
					failRepeatedly(t, c, strategy)
					exit.leave(c, strategy)
					pass(time.Minute)
					rolledOut(c, "web", exit.image, 2)
					d := must(get[*appsv1.Deployment](c, "deployments.apps", "default", "web"))
					if d.Annotations["wherry.dev/rolled-back"] != "" || rollback.RecordOf(d).Failure != nil {
						t.Errorf("the rollback is still recorded: %v", d.Annotations)
					}
				})
			})
		}
	}
}

func failRepeatedly(t *testing.T, c *cluster, strategy string) {
	c.sick["web:bad"] = true
	c.node("n1")
	applied := func(image string) *appsv1.Deployment {
		applyRollingBack(c, strategy, image)
		pass(time.Minute)
		return must(get[*appsv1.Deployment](c, "deployments.apps", "default", "web"))
	}
	applied("web:1")
	applied("web:bad")
	second := applied("web:bad")
	third := applied("web:bad")
	if third.ResourceVersion != second.ResourceVersion {
		t.Fatalf("the third apply has changed the Deployment from revision %s to %s", second.ResourceVersion, third.ResourceVersion)
	}
	timedOut := func(cond appsv1.DeploymentCondition) bool { return cond.Reason == "ProgressDeadlineExceeded" }
	if s := third.Status; s.AvailableReplicas != 2 || s.Replicas != 2 || s.UpdatedReplicas != 0 ||
		!slices.ContainsFunc(s.Conditions, timedOut) {
		t.Fatalf("the status is %+v, want two old pods and a failed rollout", s)
	}
}

func autoRollback(t *testing.T, c *cluster, strategy string) {
	c.sick["web:bad"] = true
	c.node("n1")
	apply := func(image string) { applyRollingBack(c, strategy, image) }
	var first string
	event := func() error {
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.Reason == "DeploymentRollback" && strings.HasSuffix(e.Message, "Rolled back to revision "+first) {
				return nil
			}
		}
		return fmt.Errorf("no Event reports the rollback")
	}
	apply("web:1")
	rolledOut(c, "web", "web:1", 2)
	first = list[*appsv1.ReplicaSet](c, "replicasets.apps", "default")[0].Name
	apply("web:bad")
	testkit.Eventually(t, patience, event)
	rolledOut(c, "web", "web:1", 2)
	apply("web:2")
	rolledOut(c, "web", "web:2", 2)
	pass(time.Minute)
	d := must(get[*appsv1.Deployment](c, "deployments.apps", "default", "web"))
	if env := d.Spec.Template.Spec.Containers[0].Env; len(env) > 0 {
		t.Errorf("the container has %v, which is not in the applied object", env)
	}
	if got := d.Annotations["deployment.kubernetes.io/revision"]; got != "4" {
		t.Errorf("revision %s, want 4 after three templates and a rollback", got)
	}
	if got := d.Annotations["wherry.dev/rolled-back"]; got != "" {
		t.Errorf("the rollback %q is still recorded after a complete rollout", got)
	}
}
