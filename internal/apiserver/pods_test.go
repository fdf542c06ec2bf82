package apiserver_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// TestZoneLabels checks that a pod gets the zone and region of its node, and no other label.
func TestZoneLabels(t *testing.T) {
	c := local(t)
	c.must(c.create("nodes", "", `{metadata: {name: n1, labels: {topology.kubernetes.io/zone: z, topology.kubernetes.io/region: r,
		topology.kubernetes.io/rack: k}}}`))
	const pod = `{metadata: {name: %s, labels: {topology.kubernetes.io/zone: own}},
		spec: {nodeName: %q, containers: [{name: a, image: a}]}}`
	for _, p := range []api.Object{
		c.boundPod(fmt.Sprintf(pod, "bound", ""), "n1"), c.must(c.create("pods", "demo", fmt.Sprintf(pod, "placed", "n1"))),
	} {
		if got := fmt.Sprint(p.GetLabels()); got != "map[topology.kubernetes.io/region:r topology.kubernetes.io/zone:z]" {
			t.Errorf("pod %s has the labels %s", p.GetName(), got)
		}
	}
}

func TestNegativeGracePeriodBecomesOne(t *testing.T) {
	c := local(t)
	p := c.must(c.create("pods", "demo",
		`{metadata: {name: p}, spec: {terminationGracePeriodSeconds: -1, containers: [{name: a, image: a}]}}`))
	if got := *p.(*corev1.Pod).Spec.TerminationGracePeriodSeconds; got != 1 {
		t.Errorf("grace period %d", got)
	}
}

func TestPodScheduledHasGeneration(t *testing.T) {
	c := local(t)
	c.must(c.create("nodes", "", `{metadata: {name: n1}}`))
	p := c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a}]}}`, "n1")
	wants(t, c.api.As(node("n1")).ReportPod(t.Context(), "demo", "p", string(p.UID), &corev1.PodStatus{Phase: corev1.PodPending,
		Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, ObservedGeneration: 1}}}), nil, "")
	obj, err := c.get("pods", "demo", "p")
	if err != nil || obj.(*corev1.Pod).Status.Conditions[0].ObservedGeneration != 1 {
		t.Errorf("%+v, %v", obj, err)
	}
}
