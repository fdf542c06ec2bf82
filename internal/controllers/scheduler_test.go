package controllers_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestSchedulerBindsMany(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.node("n2")
	began := time.Now()
	c.make(&appsv1.ReplicaSet{}, fmt.Sprintf(replicas, 100))
	testkit.Eventually(t, patience, func() error {
		rs, err := get[*appsv1.ReplicaSet](c, "replicasets.apps", "default", "web")
		if err != nil || rs.Status.AvailableReplicas != 100 {
			return fmt.Errorf("%+v %v", rs.Status, err)
		}
		return nil
	})
	t.Logf("100 pods running after %v", time.Since(began))
	count := map[string]int{}
	for _, p := range list[*corev1.Pod](c, "pods", "default") {
		count[p.Spec.NodeName]++
	}
	if count["n1"] != 50 || count["n2"] != 50 {
		t.Errorf("pods are %v", count)
	}
	change(c, "replicasets.apps", "default", "web", func(rs *appsv1.ReplicaSet) { n := int32(0); rs.Spec.Replicas = &n })
	testkit.Eventually(t, patience, func() error {
		if n := len(list[*corev1.Pod](c, "pods", "default")); n > 0 {
			return fmt.Errorf("%d pods are left", n)
		}
		return nil
	})
}

func TestSchedulerReportsAndRetries(t *testing.T) { inFakeTime(t, testSchedulerReportsAndRetries) }

func testSchedulerReportsAndRetries(t *testing.T, c *cluster) {
	c.node("n1")
	c.make(&corev1.Pod{},
		`{metadata: {name: choosy, namespace: default}, spec: {nodeSelector: {disk: ssd}, containers: [{name: c, image: i}]}}`)
	c.make(&corev1.Pod{},
		`{metadata: {name: gated, namespace: default}, spec: {schedulingGates: [{name: example.com/wait}], containers: [{name: `+
			`c, image: i}]}}`)
	c.make(&corev1.Pod{},
		`{metadata: {name: foreign, namespace: default}, spec: {schedulerName: other, containers: [{name: c, image: i}]}}`)
	says := func(name, reason, message string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			p, err := get[*corev1.Pod](c, "pods", "default", name)
			if err != nil {
				return err
			}
			if cond := podstate.Condition(p, corev1.PodScheduled); cond == nil || cond.Status != "False" || cond.Reason != reason ||
				!strings.HasPrefix(cond.Message, message) {
				return fmt.Errorf("%s has %+v", name, cond)
			}
			return nil
		})
	}
	says("choosy", "Unschedulable", "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector.")
	says("gated", "SchedulingGated", "Scheduling is blocked")
	testkit.Eventually(t, patience, func() error {
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.Reason == "FailedScheduling" && e.InvolvedObject.Name == "choosy" && e.Source.Component == "default-scheduler" {
				return nil
			}
		}
		return fmt.Errorf("no event")
	})
	c.node("n2")
	change(c, "nodes", "", "n2", func(n *corev1.Node) { n.Labels["disk"] = "ssd" })
	change(c, "pods", "default", "gated", func(p *corev1.Pod) { p.Spec.SchedulingGates = nil })
	for _, name := range []string{"choosy", "gated"} {
		testkit.Eventually(t, patience, func() error {
			if p, err := get[*corev1.Pod](c, "pods", "default", name); err != nil || p.Status.Phase != corev1.PodRunning {
				return fmt.Errorf("%s is not running: %v", name, err)
			}
			return nil
		})
	}
	if p := must(get[*corev1.Pod](c, "pods", "default", "foreign")); p.Spec.NodeName != "" || len(p.Status.Conditions) > 0 {
		t.Errorf("the pod of another scheduler was touched: %+v", p.Status)
	}
}

// TestSchedulerFollowsNeighbours checks that a pod with affinity to a pod created later is scheduled right
// after that pod.
func TestSchedulerFollowsNeighbours(t *testing.T) { inFakeTime(t, testSchedulerFollowsNeighbours) }

func testSchedulerFollowsNeighbours(t *testing.T, c *cluster) {
	c.node("n1")
	c.make(&corev1.Pod{}, `{metadata: {name: near, namespace: default}, spec: {containers: [{name: c, image: i}],
affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname,
  labelSelector: {matchLabels: {app: web}}}]}}}}`)
	bound := func(name string, want corev1.ConditionStatus) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			p, err := get[*corev1.Pod](c, "pods", "default", name)
			if err != nil {
				return err
			}
			if cond := podstate.Condition(p, corev1.PodScheduled); cond == nil || cond.Status != want {
				return fmt.Errorf("%s has %+v", name, cond)
			}
			return nil
		})
	}
	bound("near", corev1.ConditionFalse)
	c.make(&corev1.Pod{}, `{metadata: {name: web, namespace: default, labels: {app: web}}, spec: {containers: [{name: c, image: i}]}}`)
	bound("near", corev1.ConditionTrue)
}

// TestSchedulerPreempts checks that a pod preempts a pod of lower priority, that the room stays
// reserved while the victim terminates, and that the victim's status gives the reason.
func TestSchedulerPreempts(t *testing.T) { inFakeTime(t, testSchedulerPreempts) }

func testSchedulerPreempts(t *testing.T, c *cluster) {
	c.make(&corev1.ConfigMap{}, `{metadata: {name: wherry, namespace: kube-system}, data: {node-monitor-grace-period: 1h}}`)
	c.node("n1")
	for name, value := range map[string]int32{"low": 1, "middle": 5, "high": 10} {
		c.make(&schedulingv1.PriorityClass{}, fmt.Sprintf(`{metadata: {name: %s}, value: %d}`, name, value))
	}
	make := func(name, class string, cpu int) {
		t.Helper()
		text := `{metadata: {name: %s, namespace: default}, spec: {priorityClassName: %s, containers: [{name: c, image: i, resources: ` +
			`{requests: {cpu: %d}}}]}}`
		c.make(&corev1.Pod{}, fmt.Sprintf(text, name, class, cpu))
	}
	eventually := func(name string, check func(p *corev1.Pod) bool) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			if p, err := get[*corev1.Pod](c, "pods", "default", name); err != nil || !check(p) {
				return fmt.Errorf("%s: %v %+v", name, err, p)
			}
			return nil
		})
	}
	running := func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning }
	make("low", "low", 4)
	make("middle", "middle", 4)
	eventually("low", running)
	eventually("middle", running)

	c.stop("n1", 0) // so the victim keeps terminating
	make("high", "high", 3)
	eventually("high", func(p *corev1.Pod) bool { return p.Status.NominatedNodeName == "n1" && p.Spec.NodeName == "" })
	eventually("low", func(p *corev1.Pod) bool {
		cond := podstate.Condition(p, corev1.DisruptionTarget)
		return p.DeletionTimestamp != nil && *p.DeletionGracePeriodSeconds == 30 && cond != nil && cond.Status == corev1.ConditionTrue &&
			cond.Reason == "PreemptionByScheduler" && cond.Message == "default-scheduler: preempting to accommodate a higher priority pod"
	})
	high := must(get[*corev1.Pod](c, "pods", "default", "high"))
	message := fmt.Sprintf("Preempted by pod %s on node n1", high.UID)
	testkit.Eventually(t, patience, func() error {
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.Reason == "Preempted" && e.InvolvedObject.Name == "low" && e.Message == message {
				return nil
			}
		}
		return fmt.Errorf("no event")
	})
	make("late", "low", 4) // it would fit once the victim has ended, if nothing were reserved
	eventually("late", func(p *corev1.Pod) bool { return podstate.Condition(p, corev1.PodScheduled) != nil })

	c.start("n1")
	change(c, "pods", "default", "middle", func(p *corev1.Pod) { p.Labels = map[string]string{"wakes": "n1"} })
	eventually("high", running)
	eventually("middle", running)
	testkit.Eventually(t, patience, func() error {
		if p, err := get[*corev1.Pod](c, "pods", "default", "low"); !errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("the victim: %v %v", p.Status, err)
		}
		return nil
	})
	eventually("late", func(p *corev1.Pod) bool {
		return strings.HasPrefix(podstate.Condition(p, corev1.PodScheduled).Message,
			"0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: "+
				"1 No preemption victims found for incoming pod.")
	})
}
