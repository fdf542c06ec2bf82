package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestLyingNode runs the scheduler and all controllers beside a tainted node that lies about itself and its pods. The honest node
// must keep its pods, addresses and attachments, and must get all new pods and claims.
func TestLyingNode(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		node := func(name string) *corev1.Node { return must(get[*corev1.Node](c, "nodes", "", name)) }
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.offerRoom("n1")
		c.make(&appsv1.Deployment{}, fmt.Sprintf(deployed, 2))
		c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default, annotations: {service.kubernetes.io/topology-mode: Auto}},
			spec: {selector: {app: web}, ports: [{port: 80}]}}`)
		c.disk("disk")
		c.diskUser("disk-user", "n1", "disk")
		c.ingress("web", "wherry")
		liar := c.register("liar")
		pass(time.Second) // so that it gets a pod of ingressd
		change(c, "nodes", "", "liar", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoSchedule}}
		})
		c.make(&batchv1.Job{}, `{metadata: {name: job, namespace: default}, spec: {backoffLimit: 2147483647, template: {
			spec: {nodeName: liar, restartPolicy: Never, containers: [{name: main, image: "web:1"}]}}}}`)
		pass(time.Second)
		honest := func() (state []string) {
			for _, p := range list[*corev1.Pod](c, "pods", "") {
				if p.Spec.NodeName == "n1" && !strings.HasPrefix(p.Name, "new-") {
					state = append(state, fmt.Sprint(p.Name, p.DeletionTimestamp))
				}
			}
			for _, a := range list[*storagev1.VolumeAttachment](c, "volumeattachments.storage.k8s.io", "") {
				state = append(state, fmt.Sprint(a.UID, a.Spec.NodeName, a.DeletionTimestamp))
			}
			return append(state, must(c.endpoints("default", "web")), c.addressesOf("web"), fmt.Sprint(node("n1").Spec.Taints))
		}
		want := honest()
		for _, lie := range lyingnode.All() {
			must(0, liar.ReportNode(t.Context(), lie.Node(node("liar"), node("n1"))))
			pass(time.Second)
			for _, p := range list[*corev1.Pod](c, "pods", "") {
				if p.Spec.NodeName == "liar" {
					forged := lie.Pod(p)
					forged.ResourceVersion = ""
					must(liar.UpdateStatus(t.Context(), forged))
				}
			}
			name := "new-" + lie.Name
			c.claim(name, "")
			c.user(name, name)
			pass(5 * time.Second)
			is(t, lie.Name+": the node of a new pod", must(get[*corev1.Pod](c, "pods", "default", name)).Spec.NodeName, "n1")
			if got := honest(); !slices.Equal(got, want) {
				t.Errorf("%s: the honest node has %q, want %q", lie.Name, got, want)
			}
		}
	})
}

func TestLyingNodeLosesNoSnapshot(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		liar := w.register("liar")
		node := func(name string) *corev1.Node { return must(get[*corev1.Node](w.cluster, "nodes", "", name)) }
		pass(time.Second)
		for _, lie := range lyingnode.All() {
			must(0, liar.ReportNode(t.Context(), lie.Node(node("liar"), node("n1"))))
			pass(time.Second)
			w.wantReady("first")
		}
	})
}

func TestLyingNodeStopsNoRollback(t *testing.T) {
	for _, lie := range lyingnode.All() {
		t.Run(lie.Name, func(t *testing.T) {
			withData(t, func(w *rollbackCluster) {
				node := func(name string) *corev1.Node { return must(get[*corev1.Node](w.cluster, "nodes", "", name)) }
				liar := w.register("liar")
				w.begin("bad:2")
				w.unseen(func() { must(0, liar.ReportNode(w.t.Context(), lie.Node(node("liar"), node("n1")))) })
				w.run(pastDeadline)
				w.want("good:1", rollback.RolledBack, "v1")
			})
		})
	}
}
