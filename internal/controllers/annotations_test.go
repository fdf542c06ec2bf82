package controllers_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// TestAutoRollback applies a template whose pods never become ready. It must be rolled back, also when a tool
// applies it again. The next template must apply without force, and must not inherit fields of the restored template.
func TestAutoRollback(t *testing.T) {
	for _, strategy := range []string{"RollingUpdate", "Recreate"} {
		t.Run(strategy, func(t *testing.T) { // in real time, a good rollout may miss the deadline
			inFakeTime(t, func(t *testing.T, c *cluster) { autoRollback(t, c, strategy) })
		})
	}
}

func autoRollback(t *testing.T, c *cluster, strategy string) {
	c.sick["web:bad"] = true
	c.node("n1")
	apply := func(image string) {
		t.Helper()
		text := fmt.Sprintf(deployed, 2)
		text = strings.Replace(text, "metadata: {", `apiVersion: apps/v1, kind: Deployment,
			metadata: {annotations: {wherry.dev/auto-rollback: "true"}, `, 1)
		text = strings.Replace(text, "replicas: 2", "replicas: 2, progressDeadlineSeconds: 1, strategy: {type: "+strategy+"}", 1)
		if image == "web:1" {
			text = strings.Replace(text, "{name: c, ", "{name: c, env: [{name: OLD, value: x}], ", 1)
		}
		target := api.Target{Group: "apps", Version: "v1", Resource: "deployments", Namespace: "default", Name: "web"}
		_, err := c.api.Patch(t.Context(), testcluster.Admin, target, types.ApplyPatchType,
			[]byte(strings.Replace(text, "web:1", image, 1)), api.WriteOptions{FieldManager: "tool"})
		if err != nil {
			t.Fatal(err)
		}
	}
	event := func() error {
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.Reason == "DeploymentRollback" && strings.HasPrefix(e.Message, "Rolled back to revision 1 ") {
				return nil
			}
		}
		return fmt.Errorf("no Event reports the rollback")
	}
	apply("web:1")
	rolledOut(c, "web", "web:1", 2)
	apply("web:bad")
	testkit.Eventually(t, patience, event)
	rolledOut(c, "web", "web:1", 2)
	apply("web:bad")
	pass(time.Minute)
	rolledOut(c, "web", "web:1", 2)
	apply("web:2")
	rolledOut(c, "web", "web:2", 2)
	pass(time.Minute)
	d := must(get[*appsv1.Deployment](c, "deployments.apps", "default", "web"))
	if env := d.Spec.Template.Spec.Containers[0].Env; len(env) > 0 {
		t.Errorf("the container has %v, which is not in the applied object", env)
	}
	if got := d.Annotations["deployment.kubernetes.io/revision"]; got != "6" {
		t.Errorf("revision %s, want 6 after four templates and two rollbacks", got)
	}
	if got := d.Annotations["wherry.dev/rolled-back"]; got != "" {
		t.Errorf("the rollback %q is still recorded after a complete rollout", got)
	}
}
