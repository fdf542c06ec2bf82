package controllers_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// snapshotCluster is a cluster with the definitions of snapshots, the nodes n1 and n2, and the claim data on n1.
type snapshotCluster struct {
	*cluster
	disks *snapshotDisks
}

// withSnapshots runs a test in fake time. The claim has the data "v1", and the pod db uses it.
func withSnapshots(t *testing.T, test func(*testing.T, snapshotCluster)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		w := snapshotCluster{disks: newSnapshotDisks()}
		w.cluster = newCluster(t, func(cfg *controllers.Config) { cfg.Nodes = w.disks })
		w.node("n1")
		w.node("n2")
		w.configure(map[string]string{"volume-snapshots": "true"})
		w.claim("data", "")
		w.userOn("db", "data", "n1")
		w.fill("v1")
		test(t, w)
	})
}

// aWhile covers all retries of the controllers for snapshots.
const aWhile = 2 * time.Minute

func (w snapshotCluster) userOn(pod, claim, node string) {
	w.t.Helper()
	w.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {nodeName: %s, containers: [{name: c, image: i}],
volumes: [{name: data, persistentVolumeClaim: {claimName: %s}}]}}`, pod, node, claim))
	pass(time.Second)
}

// volumeOf returns the volume of a claim, or nil.
func (w snapshotCluster) volumeOf(claim string) *corev1.PersistentVolume {
	return claims.VolumeIn(must(get[*corev1.PersistentVolumeClaim](w.cluster, pvcs, "default", claim)),
		func(name string) *corev1.PersistentVolume {
			return must(get[*corev1.PersistentVolume](w.cluster, pvs, "", name))
		})
}

// fill gives the claim data other data.
func (w snapshotCluster) fill(data string) {
	v := w.volumeOf("data")
	w.disks.locked(func() { w.disks.volumes[claims.Home(v)+"/"+v.Name] = data })
}

func (w snapshotCluster) wantData(claim, want string) {
	w.t.Helper()
	v := w.volumeOf(claim)
	if v == nil {
		w.t.Fatalf("claim %s has no volume", claim)
	}
	var got string
	w.disks.locked(func() { got = w.disks.volumes[claims.Home(v)+"/"+v.Name] })
	if got != want || claims.Arriving(v) != "" {
		w.t.Errorf("claim %s has %q and the transfer %+v, want %q", claim, got, claims.TransferOf(v), want)
	}
}

func (w snapshotCluster) wantStored(want string) {
	w.t.Helper()
	if got := w.disks.stored(); got != want {
		w.t.Errorf("the nodes have the snapshots %q, want %q", got, want)
	}
}

// custom creates an object of the snapshots' API group from the rest of its manifest.
func (w snapshotCluster) custom(kind, rest string) {
	w.t.Helper()
	w.make(&api.Dynamic{}, fmt.Sprintf("{apiVersion: %s, kind: %s, %s}", snapshots.APIVersion, kind, rest))
	pass(time.Second)
}

// take requests a snapshot of the claim data. more is YAML of its spec.
func (w snapshotCluster) take(name, more string) {
	w.t.Helper()
	w.custom("VolumeSnapshot",
		fmt.Sprintf("metadata: {name: %s, namespace: default}, spec: {source: {persistentVolumeClaimName: data}, %s}", name, more))
}

// provide creates a content for existing data, and a snapshot for the content.
func (w snapshotCluster) provide(name, handle string) {
	w.t.Helper()
	w.custom("VolumeSnapshotContent", fmt.Sprintf(`metadata: {name: %s}, spec: {driver: local.wherry.dev, deletionPolicy: Delete,
source: {snapshotHandle: %s}, volumeSnapshotRef: {namespace: default, name: %[1]s}}`, name, handle))
	w.custom("VolumeSnapshot",
		fmt.Sprintf("metadata: {name: %s, namespace: default}, spec: {source: {volumeSnapshotContentName: %[1]s}}", name))
}

// restore creates a claim from a snapshot.
func (w snapshotCluster) restore(claim, snapshot string) {
	w.t.Helper()
	w.claim(claim, "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: "+snapshot+"}")
}

func (w snapshotCluster) snapshot(name string) *snapshots.Snapshot {
	w.t.Helper()
	snap, err := snapshots.Get(w.store.Mem().Snapshot(), "default", name)
	if err != nil {
		w.t.Fatal(err)
	}
	return snap
}

func (w snapshotCluster) contents() []*snapshots.Content {
	return must(snapshots.Contents(w.store.Mem().Snapshot()))
}

func (w snapshotCluster) data(name string) snapshots.Data {
	w.t.Helper()
	data, err := snapshots.Find(w.store.Mem().Snapshot(), "default", name)
	if err != nil {
		w.t.Fatal(err)
	}
	return data
}

func (w snapshotCluster) wantReady(name string) {
	w.t.Helper()
	if snap := w.snapshot(name); !snapshots.Ready(snap) || snapshots.Problem(snap) != "" || snapshots.Time(snap).IsZero() {
		w.t.Fatalf("snapshot %s is not ready: %q, %+v", name, snapshots.Problem(snap), snap.Status)
	}
}

func (w snapshotCluster) wantProblem(name, want string) {
	w.t.Helper()
	if snap := w.snapshot(name); snapshots.Ready(snap) || !strings.Contains(snapshots.Problem(snap), want) {
		w.t.Fatalf("snapshot %s: ready is %v and the problem %q, want %q", name, snapshots.Ready(snap), snapshots.Problem(snap), want)
	}
}

// wantObjects checks the numbers of snapshots and contents.
func (w snapshotCluster) wantObjects(wantSnapshots, wantContents int) {
	w.t.Helper()
	s := w.store.Mem().Snapshot()
	if a, b := s.Count(snapshots.Resource, ""), s.Count(snapshots.ContentResource, ""); a != wantSnapshots || b != wantContents {
		w.t.Fatalf("%d snapshots and %d contents, want %d and %d", a, b, wantSnapshots, wantContents)
	}
}

// fail makes the calls to nodes fail before or after their effect.
func (w snapshotCluster) fail(refusal, lostAnswer error) {
	w.disks.locked(func() { w.disks.refusal, w.disks.lostAnswer = refusal, lostAnswer })
}

func (w snapshotCluster) slowDown(delay time.Duration) {
	w.disks.locked(func() { w.disks.delay = delay })
}

// reportCount sets the number of snapshots that n1 reports.
func (w snapshotCluster) reportCount(count string) {
	change(w.cluster, "nodes", "", "n1", func(n *corev1.Node) { metav1.SetMetaDataAnnotation(&n.ObjectMeta, claims.SnapshotCount, count) })
	pass(time.Second)
}

// revert requests the revert of the claim data.
func (w snapshotCluster) revert(snapshot string) {
	w.t.Helper()
	must(w.admin.Update(w.t.Context(), must(snapshots.BeginRevert(w.volumeOf("data"), w.data(snapshot)))))
	pass(time.Second)
}

// wantIdle checks that a new leader writes no snapshot and no content.
func (w snapshotCluster) wantIdle() {
	w.t.Helper()
	before := w.store.Mem().Snapshot().Revision()
	w.resign()
	w.lead()
	pass(aWhile)
	for _, resource := range snapshots.Resources() {
		for r := range w.store.Mem().Snapshot().Scan(resource, "", api.Key{}) {
			if r.Revision > before {
				w.t.Errorf("%s was written in an idle cluster", r.Key)
			}
		}
	}
}
