package controllers_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

const daemons, revisions = "daemonsets.apps", "controllerrevisions.apps"

// daemonPods returns the active pods of a DaemonSet by node.
func daemonPods(c *cluster, name string) map[string]*corev1.Pod {
	out := map[string]*corev1.Pod{}
	for _, p := range list[*corev1.Pod](c, "pods", "default") {
		if ref := metav1.GetControllerOf(p); ref != nil && ref.Name == name && podstate.Active(p) {
			out[p.Spec.NodeName] = p
		}
	}
	return out
}

// daemonsRun waits until a DaemonSet has a ready pod with the image on each of the nodes, and reports
// that as kubectl rollout status expects it.
func daemonsRun(c *cluster, name, image string, nodes ...string) map[string]*corev1.Pod {
	c.t.Helper()
	var pods map[string]*corev1.Pod
	testkit.Eventually(c.t, patience, func() error {
		d, err := get[*appsv1.DaemonSet](c, daemons, "default", name)
		if err != nil {
			return err
		}
		n := int32(len(nodes))
		if s := d.Status; s.ObservedGeneration != d.Generation || s.DesiredNumberScheduled != n || s.UpdatedNumberScheduled != n ||
			s.NumberAvailable != n || s.NumberMisscheduled != 0 {
			return fmt.Errorf("status is %+v", s)
		}
		pods = daemonPods(c, name)
		if on := slices.Sorted(maps.Keys(pods)); !slices.Equal(on, nodes) {
			return fmt.Errorf("pods run on %v, want %v", on, nodes)
		}
		for _, p := range pods {
			if got := p.Spec.Containers[0].Image; got != image {
				return fmt.Errorf("%s has image %s", p.Name, got)
			}
		}
		return nil
	})
	return pods
}

// TestDaemonSet follows a DaemonSet through changes of its pods, its nodes and its template.
func TestDaemonSet(t *testing.T) { inFakeTime(t, testDaemonSet) }

func testDaemonSet(t *testing.T, c *cluster) {
	c.node("n1")
	c.node("n2")
	c.make(&appsv1.DaemonSet{}, `{metadata: {name: agent, namespace: default}, spec: {selector: {matchLabels: {app: agent}},
	  template: {metadata: {labels: {app: agent}}, spec: {containers: [{name: c, image: "agent:1"}]}}}}`)
	pods := daemonsRun(c, "agent", "agent:1", "n1", "n2")

	// Deleted and failed pods are replaced.
	key := api.Key{Resource: "pods", Namespace: "default", Name: pods["n1"].Name}
	if err := c.admin.Delete(t.Context(), key, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	failed := pods["n2"].DeepCopy()
	failed.ResourceVersion, failed.Status.Phase = "", corev1.PodFailed
	if _, err := c.admin.UpdateStatus(t.Context(), failed); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		for node, p := range daemonPods(c, "agent") {
			if was := pods[node]; was != nil && p.UID == was.UID {
				return fmt.Errorf("%s is still there", p.Name)
			}
		}
		for _, e := range list[*corev1.Event](c, "events", "default") {
			if e.Reason == "FailedDaemonPod" && e.Source.Component == "daemonset-controller" &&
				e.Message == "Found failed daemon pod default/"+failed.Name+" on node n2, will try to kill it" {
				return nil
			}
		}
		return fmt.Errorf("no Event")
	})
	daemonsRun(c, "agent", "agent:1", "n1", "n2")

	// Nodes get and lose their pods.
	c.node("n3")
	daemonsRun(c, "agent", "agent:1", "n1", "n2", "n3")
	change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Spec.Unschedulable = true })
	change(c, "nodes", "", "n2", func(n *corev1.Node) { n.Labels["color"] = "blue" })
	change(c, "nodes", "", "n3", func(n *corev1.Node) { n.Labels["color"] = "blue" })
	change(c, daemons, "default", "agent", func(d *appsv1.DaemonSet) {
		d.Spec.Template.Spec.NodeSelector = map[string]string{"color": "blue"}
	})
	daemonsRun(c, "agent", "agent:1", "n2", "n3")
	change(c, "nodes", "", "n2", func(n *corev1.Node) { n.Labels["color"] = "green" })
	daemonsRun(c, "agent", "agent:1", "n3")
	change(c, daemons, "default", "agent", func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = nil })
	daemonsRun(c, "agent", "agent:1", "n1", "n2", "n3")
}

// TestDaemonSetRollback undoes an update that never becomes ready, as kubectl rollout undo does it. The
// pods that were not updated must stay.
func TestDaemonSetRollback(t *testing.T) { inFakeTime(t, testDaemonSetRollback) }

func testDaemonSetRollback(t *testing.T, c *cluster) {
	c.sick["agent:broken"] = true
	for _, n := range []string{"n1", "n2", "n3"} {
		c.node(n)
	}
	c.make(&appsv1.DaemonSet{}, `{metadata: {name: agent, namespace: default}, spec: {selector: {matchLabels: {app: agent}},
	  template: {metadata: {labels: {app: agent}}, spec: {containers: [{name: c, image: "agent:1"}]}}}}`)
	before := daemonsRun(c, "agent", "agent:1", "n1", "n2", "n3")
	change(c, daemons, "default", "agent", func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].Image = "agent:broken" })
	testkit.Eventually(t, patience, func() error {
		for _, p := range daemonPods(c, "agent") {
			if p.Spec.Containers[0].Image == "agent:broken" && p.Status.Phase == corev1.PodRunning {
				return nil
			}
		}
		return fmt.Errorf("the update has not begun")
	})
	history := list[*appsv1.ControllerRevision](c, revisions, "default")
	slices.SortFunc(history, func(a, b *appsv1.ControllerRevision) int { return int(a.Revision - b.Revision) })
	if len(history) != 2 || history[0].Revision != 1 || history[1].Revision != 2 {
		t.Fatalf("revisions are %+v", history)
	}
	at := api.Target{Group: "apps", Version: "v1", Resource: "daemonsets", Namespace: "default", Name: "agent"}
	_, err := c.api.Patch(t.Context(), testcluster.Admin, at, types.StrategicMergePatchType, history[0].Data.Raw, api.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	stayed := 0
	for node, p := range daemonsRun(c, "agent", "agent:1", "n1", "n2", "n3") {
		if p.UID == before[node].UID {
			stayed++
		}
		const hash = "controller-revision-hash"
		if p.Labels[hash] != history[0].Labels[hash] || history[0].Name != "agent-"+p.Labels[hash] {
			t.Errorf("%s has the labels %v", p.Name, p.Labels)
		}
	}
	if stayed != 2 {
		t.Errorf("%d of 3 pods stayed, want 2", stayed)
	}
	if r := must(get[*appsv1.ControllerRevision](c, revisions, "default", history[0].Name)); r.Revision != 3 {
		t.Errorf("the revision is %d after the rollback, want 3", r.Revision)
	}
}

func TestDaemonSetWithoutLabels(t *testing.T) {
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&appsv1.DaemonSet{}, `{metadata: {name: bare, namespace: default}, spec: {
		selector: {matchExpressions: [{key: app, operator: DoesNotExist}]},
		template: {spec: {containers: [{name: c, image: a}]}}}}`)
	daemonsRun(c, "bare", "a", "n1")
}
