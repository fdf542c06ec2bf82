package controllers_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

// workloadOf returns the manifest of a Deployment, StatefulSet or DaemonSet; more is YAML of its spec.
func workloadOf(name, more string) string {
	return fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {selector: {matchLabels: {app: %[1]s}},
		template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: "%[1]s:1"}]}}, %s}}`, name, more)
}

// batchOf returns the manifest of a Job whose image has its name; more is YAML of its spec.
func batchOf(name, more string) string {
	return fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {
		template: {spec: {restartPolicy: Never, containers: [{name: c, image: %[1]s}]}}, %s}}`, name, more)
}

// quota limits the number of pods.
func (c *cluster) quota(pods int) {
	c.t.Helper()
	c.make(&corev1.ResourceQuota{}, fmt.Sprintf(`{metadata: {name: q, namespace: default}, spec: {hard: {pods: %d}}}`, pods))
}

// wantPods checks the number of pods whose names start with a prefix.
func (c *cluster) wantPods(prefix string, want int) {
	c.t.Helper()
	pods := slices.DeleteFunc(list[*corev1.Pod](c, "pods", "default"), func(p *corev1.Pod) bool {
		return !strings.HasPrefix(p.Name, prefix)
	})
	if len(pods) != want {
		c.t.Errorf("%d pods named %s*, want %d", len(pods), prefix, want)
	}
}

// TestRefusedPods checks that each kind of workload says why its pods are refused, and gets them once they
// are allowed.
func TestRefusedPods(t *testing.T) {
	enforce := func(level string) func(*cluster) {
		return func(c *cluster) {
			change(c, "namespaces", "", "default", func(n *corev1.Namespace) {
				n.Labels = map[string]string{"pod-security.kubernetes.io/enforce": level}
			})
		}
	}
	for _, tt := range []struct {
		text          string
		refuse, allow func(*cluster)
	}{
		{`is forbidden: violates PodSecurity "restricted:latest": allowPrivilegeEscalation != false`,
			enforce("restricted"), enforce("baseline")},
		{"is forbidden: exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=0",
			func(c *cluster) { c.quota(0) }, func(c *cluster) {
				change(c, "resourcequotas", "default", "q", func(q *corev1.ResourceQuota) { q.Spec.Hard["pods"] = qty("4") })
			}},
	} {
		inFakeTime(t, func(t *testing.T, c *cluster) {
			c.node("n1")
			tt.refuse(c)
			c.make(&appsv1.Deployment{}, workloadOf("web", ""))
			c.make(&appsv1.StatefulSet{}, workloadOf("db", ""))
			c.make(&appsv1.DaemonSet{}, workloadOf("agent", ""))
			c.make(&batchv1.Job{}, batchOf("once", ""))
			pass(10 * time.Second)
			for _, kind := range []string{"ReplicaSet", "StatefulSet", "DaemonSet", "Job"} {
				if !slices.ContainsFunc(list[*corev1.Event](c, "events", "default"), func(e *corev1.Event) bool {
					return e.InvolvedObject.Kind == kind && e.Reason == "FailedCreate" && strings.Contains(e.Message, tt.text)
				}) {
					t.Errorf("no Event of the %s says %s", kind, tt.text)
				}
			}
			if got := c.condition("web", appsv1.DeploymentReplicaFailure); got.Reason != "FailedCreate" ||
				!strings.Contains(got.Message, tt.text) {
				t.Errorf("condition %+v, want %s", got, tt.text)
			}
			tt.allow(c)
			pass(2 * time.Minute)
			c.wantPods("", 4)
			if got := c.condition("web", appsv1.DeploymentReplicaFailure); got.Reason != "" {
				t.Errorf("the condition stays after %q has ended: %+v", tt.text, got)
			}
		})
	}
}

// condition returns a condition of a Deployment, or an empty one.
func (c *cluster) condition(name string, of appsv1.DeploymentConditionType) appsv1.DeploymentCondition {
	for _, cond := range must(get[*appsv1.Deployment](c, "deployments.apps", "default", name)).Status.Conditions {
		if cond.Type == of {
			return cond
		}
	}
	return appsv1.DeploymentCondition{}
}

// TestHugeWorkloads checks that the highest number of replicas neither overflows nor exhausts the memory of
// the control plane.
func TestHugeWorkloads(t *testing.T) {
	most := fmt.Sprint(math.MaxInt32)
	for name, create := range map[string]func(*cluster){
		"web": func(c *cluster) { c.make(&appsv1.Deployment{}, workloadOf("web", "replicas: "+most)) },
		"db": func(c *cluster) {
			c.make(&appsv1.StatefulSet{}, workloadOf("db", "podManagementPolicy: Parallel, replicas: "+most))
		},
		"once": func(c *cluster) { c.make(&batchv1.Job{}, batchOf("once", "parallelism: "+most)) },
	} {
		t.Run(name, func(t *testing.T) {
			inFakeTime(t, func(_ *testing.T, c *cluster) {
				c.quota(3)
				pass(time.Second)
				create(c)
				pass(time.Second)
				c.wantPods(name, 3)
			})
		})
	}
}

// TestQuotaScopes checks which pods each scope of a quota counts.
func TestQuotaScopes(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.quota(100)
		scopes := []struct {
			scope string
			want  int64
		}{
			{"Terminating, operator: Exists", 1}, {"NotTerminating, operator: Exists", 9},
			{"NotBestEffort, operator: Exists", 2}, {"BestEffort, operator: Exists", 8},
			{"PriorityClass, operator: In, values: [system-node-critical]", 3}, {"PriorityClass, operator: DoesNotExist", 7},
			{"CrossNamespacePodAffinity, operator: Exists", 4},
		}
		for i, s := range scopes {
			c.make(&corev1.ResourceQuota{}, fmt.Sprintf(`{metadata: {name: q%d, namespace: default},
				spec: {hard: {pods: 100}, scopeSelector: {matchExpressions: [{scopeName: %s}]}}}`, i, s.scope))
		}
		pass(time.Second)
		for i, spec := range []string{
			"activeDeadlineSeconds: 60", "initContainers: [{name: i, image: i, resources: {requests: {cpu: 1}}}]",
			"priorityClassName: system-node-critical",
			"affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: k, namespaces: [other]}]}}",
		} {
			for range i + 1 {
				c.make(&corev1.Pod{},
					`{metadata: {generateName: p-, namespace: default}, spec: {containers: [{name: c, image: i}], `+spec+`}}`)
			}
		}
		pass(time.Second)
		for i, s := range scopes {
			q := must(get[*corev1.ResourceQuota](c, "resourcequotas", "default", fmt.Sprint("q", i)))
			if got := q.Status.Used.Pods().Value(); got != s.want {
				t.Errorf("%s: %d pods, want %d", s.scope, got, s.want)
			}
		}
	})
}
