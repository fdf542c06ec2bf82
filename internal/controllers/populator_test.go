package controllers_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const fromArchive = "dataSourceRef: {apiGroup: example.com, kind: Archive, name: monday}"

// awaitPopulator creates the claim "filled" and its pod "app", and returns the claim's selected node.
func (c *cluster) awaitPopulator() string {
	c.t.Helper()
	c.claim("filled", fromArchive)
	c.user("app", "filled")
	c.event("filled", "Provisioning", "waiting for the volume populator of Archive monday")
	return c.populatingOn()
}

func (c *cluster) populatingOn() string {
	pass(time.Minute)
	return claims.PopulatingOn(must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "filled")))
}

// prime creates a populator's claim, which has no pod, and returns the name of its volume. more is YAML of its spec.
func (c *cluster) prime(node, more string) string {
	c.t.Helper()
	claim := c.make(&corev1.PersistentVolumeClaim{}, fmt.Sprintf(`{metadata: {name: prime, namespace: default, annotations: {%s: %s}},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, %s}}`, claims.SelectedNode, node, more))
	return "pvc-" + string(claim.GetUID())
}

// rebind takes a populator's last steps.
func (c *cluster) rebind(volume string) {
	c.t.Helper()
	c.phase(pvcs, "prime", "Bound")
	target := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "filled"))
	change(c, pvs, "", volume, func(v *corev1.PersistentVolume) {
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: target.Namespace, Name: target.Name, UID: target.UID}
	})
	c.phase(pvcs, "prime", "Lost")
	c.delete(pvcs, "default", "prime")
	c.phase(pvcs, "filled", "Bound")
}

// VolSync passes the volume on, and may delete the snapshot, while the data are still being copied.
func TestPopulatorFromASnapshot(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.slowDown(time.Minute)
		w.rebind(w.prime(w.awaitPopulator(), "dataSourceRef: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: first}"))
		w.delete(snapshots.Resource, "default", "first")
		pass(2 * aWhile)
		w.wantData("filled", "v1")
		w.phase("pods", "app", "Running")
		if got := claims.TemplateOf(w.volumeOf("filled")).Name; got != "filled" {
			t.Errorf("an undelete would bring back the claim %s", got)
		}
	})
}

func TestPopulatorWaitsForRoom(t *testing.T) {
	inFakeTime(t, func(_ *testing.T, c *cluster) {
		c.withRoom()
		node := c.awaitPopulator()
		change(c, "nodes", "", node, func(n *corev1.Node) { n.Annotations[claims.LocalCapacity] = "0" })
		volume := c.prime(node, "")
		c.event("prime", "ProvisioningFailed", "node n1 has only 0 of free space")
		change(c, "nodes", "", node, func(n *corev1.Node) { n.Annotations[claims.LocalCapacity] = fmt.Sprint(1 << 30) })
		pass(12 * time.Minute) // the scheduler begins anew, and must not count the volume twice
		for _, e := range list[*corev1.Event](c, "events", "") {
			if strings.Contains(e.Message, "enough free storage") {
				c.t.Errorf("%s has the Event %q", e.InvolvedObject.Name, e.Message)
			}
		}
		c.rebind(volume)
		c.phase("pods", "app", "Running")
	})
}

func TestPopulatorLosesItsNode(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.node("n1")
		c.delete("nodes", "", c.awaitPopulator())
		c.node("n2")
		if got := c.populatingOn(); got != "n2" {
			t.Errorf("the claim waits on the node %q, want n2", got)
		}
	})
}

func TestPopulatorNeedsAStoredClass(t *testing.T) {
	inFakeTime(t, func(_ *testing.T, c *cluster) {
		c.node("n1")
		c.claim("filled", "storageClassName: local-path, "+fromArchive)
		c.user("app", "filled")
		c.event("filled", "ProvisioningFailed", `a volume populator reads the claim's StorageClass, but "local-path" only stands`)
	})
}

// The populator's backup may be older than the data of a claim that the state has forgotten.
func TestPopulatorAfterARestoreOfTheState(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, func(cfg *controllers.Config) { cfg.Rewound = func(*store.Snapshot) uint64 { return 1 } })
		c.node("n1")
		volume := c.prime(c.awaitPopulator(), "")
		c.phase(pvcs, "prime", "Bound")
		change(c, pvs, "", volume, func(v *corev1.PersistentVolume) { delete(v.Annotations, claims.HoldAnnotation) }) // as the search does
		c.rebind(volume)
		if got := claims.HoldOf(must(get[*corev1.PersistentVolume](c, pvs, "", volume))); !got.Unsettled() || !got.New {
			t.Errorf("the volume has the hold %+v, want that of a new claim", got)
		}
	})
}
