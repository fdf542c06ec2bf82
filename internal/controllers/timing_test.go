package controllers_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

// TestHugeDeadlines checks that a number of seconds that overflows a time.Duration does not expire at once.
func TestHugeDeadlines(t *testing.T) {
	inFakeTime(t, func(_ *testing.T, c *cluster) {
		c.node("n1")
		c.make(&batchv1.Job{}, batchOf("once", "activeDeadlineSeconds: 9999999999"))
		c.make(&batchv1.CronJob{}, `{metadata: {name: tick, namespace: default}, spec: {schedule: "* * * * *",
			startingDeadlineSeconds: 9999999999,
			jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}`)
		c.make(&corev1.Pod{}, `{metadata: {name: patient, namespace: default}, spec: {containers: [{name: c, image: i}],
			tolerations: [{key: k, operator: Exists, effect: NoExecute, tolerationSeconds: 9999999999}]}}`)
		pass(70 * time.Second)
		c.wantPods("once", 1)
		c.wantPods("tick", 1)
		change(c, "nodes", "", "n1", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "k", Effect: corev1.TaintEffectNoExecute}}
		})
		pass(time.Minute)
		c.wantPods("patient", 1)
	})
}

// TestJobBackOff checks that the delay after a failed pod doubles, also when the leader changes, and that a
// job of another controller gets no pods.
func TestJobBackOff(t *testing.T) {
	inFakeTime(t, func(_ *testing.T, c *cluster) {
		c.codes["bad"] = 1
		c.node("n1")
		c.make(&batchv1.Job{}, batchOf("bad", "backoffLimit: 3"))
		c.make(&batchv1.Job{}, batchOf("foreign", "managedBy: example.com/queue"))
		start := time.Now()
		for i, seconds := range []time.Duration{10, 30, 70} {
			pass(time.Until(start.Add((seconds - 2) * time.Second)))
			c.wantPods("bad", i+1)
			pass(4 * time.Second)
			c.wantPods("bad", i+2)
			c.resign()
			c.lead()
		}
		pass(5 * time.Minute)
		c.wantPods("bad", 4)
		c.wantPods("foreign", 0)
	})
}

// TestProgressDeadline checks that the default deadline does not run during a pause, and that nothing is rolled
// back without the annotation.
func TestProgressDeadline(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.sick["web:bad"] = true
		c.node("n1")
		c.make(&appsv1.Deployment{}, workloadOf("web", "replicas: 2"))
		rolledOut(c, "web", "web:1", 2)
		setImage(c, "web", "web:bad")
		for _, step := range []struct {
			paused  bool
			seconds time.Duration
			want    string
		}{
			{false, 595, "ReplicaSetUpdated"}, {true, 700, "DeploymentPaused"}, {false, 595, "DeploymentResumed"},
			{false, 10, "ProgressDeadlineExceeded"},
		} {
			change(c, "deployments.apps", "default", "web", func(d *appsv1.Deployment) { d.Spec.Paused = step.paused })
			pass(step.seconds * time.Second)
			if got := c.condition("web", appsv1.DeploymentProgressing).Reason; got != step.want {
				t.Errorf("after %d s with paused %v: reason %s, want %s",
					step.seconds, step.paused, got, step.want)
			}
		}
		c.wantPods("web", 3)
	})
}

// TestRollbackAfterConfig changes a ConfigMap so that new pods fail. The rollback must not cause another
// restart, but the corrected ConfigMap must.
func TestRollbackAfterConfig(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.node("n1")
		c.make(&corev1.ConfigMap{}, `{metadata: {name: conf, namespace: default}, data: {v: good}}`)
		c.make(&appsv1.Deployment{}, `{metadata: {name: web, namespace: default,
			annotations: {wherry.dev/auto-rollback: "true", wherry.dev/rollout-on-config: "true"}},
			spec: {progressDeadlineSeconds: 30, selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}},
			spec: {containers: [{name: c, image: "web:1", envFrom: [{configMapRef: {name: conf}}]}]}}}}`)
		for _, step := range []struct{ value, revision string }{{"good", "1"}, {"bad", "3"}, {"better", "4"}, {"bad", "6"}} {
			c.mu.Lock()
			c.sick["web:1"] = step.value == "bad"
			c.mu.Unlock()
			change(c, "configmaps", "default", "conf", func(m *corev1.ConfigMap) { m.Data["v"] = step.value })
			pass(2 * time.Minute)
			rolledOut(c, "web", "web:1", 1)
			d := must(get[*appsv1.Deployment](c, "deployments.apps", "default", "web"))
			if got := d.Annotations["deployment.kubernetes.io/revision"]; got != step.revision {
				t.Errorf("%s configuration: revision %s, want %s", step.value, got, step.revision)
			}
		}
	})
}
