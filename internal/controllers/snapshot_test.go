package controllers_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

var errNodeDown = apierr.Unavailable("the node is not connected")

func TestSnapshotDefinitionsOnDemand(t *testing.T) {
	byClaim := func(c *cluster) {
		change(c, pvcs, "default", c.claim("data", "").Name, func(claim *corev1.PersistentVolumeClaim) {
			metav1.SetMetaDataAnnotation(&claim.ObjectMeta, snapshots.Wanted, "true")
		})
	}
	byWorkload := func(c *cluster) {
		c.make(&appsv1.Deployment{}, `{metadata: {name: web, namespace: default, annotations: {wherry.dev/auto-rollback: data}},
spec: {strategy: {type: Recreate}, selector: {matchLabels: {a: b}},
template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}`)
	}
	for _, tt := range []struct {
		name, setting string
		ask           func(*cluster)
		want          int
	}{
		{"unused", "auto", func(c *cluster) { c.claim("data", "") }, 0},
		{"by the setting", "true", func(*cluster) {}, 3},
		{"by a claim", "auto", byClaim, 3},
		{"by a workload", "auto", byWorkload, 3},
		{"forbidden", "false", func(c *cluster) { byClaim(c); byWorkload(c) }, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inFakeTime(t, func(t *testing.T, c *cluster) {
				c.configure(map[string]string{"volume-snapshots": tt.setting})
				tt.ask(c)
				pass(time.Second)
				c.configure(map[string]string{"volume-snapshots": "false"}) // removes nothing
				s := c.store.Mem().Snapshot()
				definitions, classes := s.Count(snapshots.DefinitionKey("").Resource, ""), s.Count(snapshots.ClassResource, "")
				if definitions != tt.want || classes != tt.want/3 {
					t.Errorf("%d definitions and %d classes, want %d and %d", definitions, classes, tt.want, tt.want/3)
				}
			})
		})
	}
}

func TestOwnSnapshotDefinitionsStay(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		key := snapshots.DefinitionKey(snapshots.Resource)
		change(w.cluster, key.Resource, "", key.Name, func(d *apiextensionsv1.CustomResourceDefinition) { d.Spec.Names.ShortNames = nil })
		w.delete(key.Resource, "", snapshots.ContentResource)
		pass(aWhile)
		own := must(get[*apiextensionsv1.CustomResourceDefinition](w.cluster, key.Resource, "", key.Name))
		if defined := snapshots.Defined(w.store.Mem().Snapshot()); !defined || own.Spec.Names.ShortNames != nil {
			t.Errorf("all are defined: %v; the user's definition has the short names %v", defined, own.Spec.Names.ShortNames)
		}
	})
}

// A snapshot outlives its claim, is restored on another node, and stays until the restore has ended.
func TestSnapshotIsTakenRestoredAndDeleted(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.wantReady("first")
		w.wantIdle()
		if size := w.snapshot("first").Status.RestoreSize; size.String() != "1Gi" {
			t.Errorf("restoreSize is %v", size)
		}
		w.fill("v2")
		w.delete("pods", "default", "db")
		w.delete(pvcs, "default", "data")
		w.gone(pvcs, "default", "data")

		w.restore("copy", "first")
		w.delete(snapshots.Resource, "default", "first")
		w.event("first", "SnapshotDeletePending", "the snapshot is removed when claim copy")
		w.slowDown(time.Minute)
		w.userOn("reader", "copy", "n2")
		pass(30 * time.Second)
		w.wantStored("v1")
		pass(2 * aWhile)
		w.wantData("copy", "v1")
		w.wantStored("")
		w.wantObjects(0, 0)
	})
}

func TestSnapshotProtectsItsClaimWhileItIsTaken(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.slowDown(time.Minute)
		w.take("first", "")
		w.delete("pods", "default", "db")
		w.delete(pvcs, "default", "data")
		pass(30 * time.Second)
		w.wantData("data", "v1")
		w.gone(pvcs, "default", "data")
		w.wantReady("first")
	})
}

func TestSnapshotSurvivesFailures(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.fail(errNodeDown, nil)
		w.take("first", "")
		w.wantProblem("first", "not connected")
		w.fail(nil, errNodeDown)
		pass(aWhile)
		w.resign()
		w.fill("v2")
		w.fail(nil, nil)
		w.lead()
		pass(aWhile)
		w.wantReady("first")
		w.wantStored("v1")

		w.fail(errNodeDown, nil)
		w.delete(snapshots.Resource, "default", "first")
		pass(aWhile)
		w.wantObjects(1, 1)
		w.fail(nil, nil)
		pass(aWhile)
		w.wantObjects(0, 0)
		w.wantStored("")
	})
}

func TestUnfinishedSnapshotLeavesNoData(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.fail(nil, errNodeDown)
		w.take("unanswered", "")
		w.delete(snapshots.Resource, "default", "unanswered")
		pass(time.Second)
		w.fail(nil, nil)
		w.slowDown(time.Hour)
		w.take("slow", "")
		w.delete(snapshots.Resource, "default", "slow")
		pass(aWhile)
		w.wantObjects(0, 0)
		w.wantStored("")
	})
}

func TestContentsDoNotPileUpOnAStoppedNode(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		const limit = 32
		w.fail(errNodeDown, nil)
		for i := range limit + 5 {
			name := fmt.Sprint("s", i)
			w.take(name, "")
			w.delete(snapshots.Resource, "default", name)
			pass(time.Second)
		}
		w.take("last", "")
		w.wantProblem("last", "must first remove the namespace's deleted snapshots")
		w.fail(nil, nil)
		pass(aWhile)
		w.wantReady("last")
		w.wantObjects(1, 1)
	})
}

func TestRefusedSnapshotIsNotRepeated(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.fail(apierr.New(apierr.ErrInvalid, "the pause is too short"), nil)
		w.take("first", "")
		w.fail(nil, nil)
		w.wantIdle()
		w.wantProblem("first", "the pause is too short")
		w.disks.locked(func() {
			if w.disks.takes != 1 {
				t.Errorf("the pods were paused %d times", w.disks.takes)
			}
		})
		w.delete("pods", "default", "db")
		w.delete(pvcs, "default", "data")
		w.gone(pvcs, "default", "data")
	})
}

func TestRetainedSnapshotIsListedAndProvided(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.custom("VolumeSnapshotClass", "metadata: {name: kept}, driver: local.wherry.dev, deletionPolicy: Retain")
		w.take("first", "volumeSnapshotClassName: kept")
		w.reportCount("1")
		data := w.data("first")
		w.delete(snapshots.Resource, "default", "first")
		pass(aWhile)
		w.wantObjects(0, 1)
		w.delete(snapshots.ContentResource, "", data.Content)
		pass(aWhile)
		w.wantObjects(0, 1)
		if orphan := w.contents()[0]; !snapshots.Orphaned(orphan) || orphan.Spec.VolumeSnapshotRef.Namespace != "kube-system" {
			t.Fatalf("the retained data have the content %+v", orphan)
		}
		w.wantIdle()

		w.provide("again", data.Handle())
		w.provide("twice", data.Handle())
		pass(aWhile)
		w.wantObjects(2, 2)
		w.delete(snapshots.Resource, "default", "twice")
		pass(aWhile)
		w.wantReady("again")
		w.wantStored("v1")
		w.delete(snapshots.Resource, "default", "again")
		pass(aWhile)
		w.wantObjects(0, 0)
		w.wantStored("")
	})
}

func TestOrphanedSnapshotsGoOnlyOnRequest(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.disks.locked(func() { w.disks.snapshots["n1/snapshot-1"] = "forgotten" })
		w.reportCount("1")
		pass(3 * time.Hour)
		w.wantStored("forgotten")
		w.delete(snapshots.ContentResource, "", w.contents()[0].Name)
		pass(aWhile)
		w.wantStored("")
		w.wantObjects(0, 0)

		w.disks.locked(func() {
			for i := range 150 {
				w.disks.snapshots[fmt.Sprint("n1/made-up-", i)] = ""
			}
		})
		w.reportCount("150")
		pass(aWhile)
		w.wantObjects(0, 100)
		w.disks.locked(func() { clear(w.disks.snapshots) })
		w.reportCount("0")
		pass(aWhile)
		w.wantObjects(0, 0)
	})
}

// The leader of a restored state asks before the nodes have connected.
func TestLostSnapshotShowsSoonAfterItsNodeConnects(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.disks.locked(func() {
			clear(w.disks.snapshots)
			w.disks.refusal = apierr.Unavailable("not connected")
		})
		w.reportCount("0")
		pass(time.Second)
		w.disks.locked(func() { w.disks.refusal = nil })
		pass(5 * time.Second)
		if _, err := snapshots.Find(w.store.Mem().Snapshot(), "default", "first"); err == nil {
			t.Error("the snapshot is still offered")
		}
	})
}

func TestLostSnapshotSaysSo(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.take("first", "")
		handle := w.data("first").Handle()
		w.disks.locked(func() { delete(w.disks.snapshots, handle) })
		w.reportCount("0")
		w.wantProblem("first", "node n1 no longer has its data")
		w.wantIdle()
		w.wantStored("") // not taken again

		w.disks.locked(func() { w.disks.snapshots[handle] = "v1" })
		w.reportCount("1")
		w.wantReady("first")

		w.delete("nodes", "", "n1")
		pass(time.Second)
		w.wantProblem("first", "node n1, which has left the cluster")
		w.fail(errNodeDown, nil)
		w.delete(snapshots.Resource, "default", "first")
		pass(time.Second)
		w.wantObjects(0, 0)
	})
}

// Kubernetes' snapshot controller creates a deleted content again. Later data must not pass for the snapshot.
func TestSnapshotIsTakenOnlyOnce(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.take("first", "")
		content := w.contents()[0]
		w.delete(snapshots.ContentResource, "", content.Name)
		pass(aWhile)
		w.wantReady("first")
		change(w.cluster, snapshots.ContentResource, "", content.Name, func(d *api.Dynamic) { d.Finalizers = nil })
		w.disks.locked(func() { clear(w.disks.snapshots) })
		pass(aWhile)
		w.wantProblem("first", "was deleted")
		second := &snapshots.Content{ObjectMeta: metav1.ObjectMeta{Name: content.Name}, Spec: content.Spec}
		must(w.admin.Create(w.t.Context(), snapshots.Object(second)))
		pass(aWhile)
		w.wantProblem("first", "was deleted")
		w.wantStored("")
	})
}

func TestSnapshotsOfOtherDriversAreLeftAlone(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.resign()
		const finalizer = "finalizers: [snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection]"
		w.custom("VolumeSnapshotClass", "metadata: {name: other}, driver: csi.example.com, deletionPolicy: Delete")
		w.take("by-class", "volumeSnapshotClassName: other")
		w.custom("VolumeSnapshot",
			"metadata: {name: deleted, namespace: default, "+finalizer+"}, spec: {source: {persistentVolumeClaimName: x}}")
		w.delete(snapshots.Resource, "default", "deleted")
		w.custom("VolumeSnapshot", "metadata: {name: by-content, namespace: default}, spec: {source: {volumeSnapshotContentName: other}}")
		w.custom("VolumeSnapshotContent", `metadata: {name: other}, spec: {driver: csi.example.com, deletionPolicy: Delete,
source: {snapshotHandle: n1/id}, volumeSnapshotRef: {namespace: default, name: by-content}}`)
		w.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: foreign, namespace: default,
finalizers: [snapshot.storage.kubernetes.io/pvc-as-source-protection]},
spec: {storageClassName: other, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
		w.lead()
		pass(aWhile)
		w.wantObjects(3, 1)
		for _, snap := range must(snapshots.List(w.store.Mem().Snapshot(), "")) {
			if snap.Status != nil || len(snap.Finalizers) > 0 && snap.Name != "deleted" {
				t.Errorf("snapshot %s was written: %+v", snap.Name, snap)
			}
		}
		if content := w.contents()[0]; content.Status != nil || len(content.Finalizers) > 0 || content.Spec.VolumeSnapshotRef.UID != "" {
			t.Errorf("the content was written: %+v", content)
		}
		if claim := must(get[*corev1.PersistentVolumeClaim](w.cluster, pvcs, "default", "foreign")); len(claim.Finalizers) != 2 {
			t.Errorf("the claim has the finalizers %v", claim.Finalizers)
		}
	})
}

func TestSnapshotErrorOfAnotherControllerStays(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.custom("VolumeSnapshot", "metadata: {name: early, namespace: default}, spec: {source: {persistentVolumeClaimName: later}}")
		w.wantProblem("early", `claim "later" does not exist`)
		snap := w.snapshot("early")
		snap.Status.Error.Message = new("in other words")
		must(w.admin.UpdateStatus(t.Context(), snapshots.Object(snap)))
		pass(aWhile)
		w.wantProblem("early", "in other words")
		w.claim("later", "")
		pass(time.Second)
		w.wantProblem("early", "has no volume yet")
		w.userOn("later", "later", "n2")
		w.wantReady("early")
		if charge, _ := snapshots.ChargeOf(w.snapshot("early")); charge.String() != "local=1Gi" {
			t.Errorf("the snapshot of a claim that came later has the charge %s", charge)
		}
	})
}

func TestSnapshotsCountAgainstQuotas(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		const ofClass, count = "local.storageclass.storage.k8s.io/requests.storage", "count/" + snapshots.Resource
		used := func(want string) {
			t.Helper()
			pass(time.Second)
			used := must(get[*corev1.ResourceQuota](w.cluster, "resourcequotas", "default", "q")).Status.Used
			if got := fmt.Sprint(new(used["requests.storage"]), new(used[ofClass]), new(used[count])); got != want {
				t.Errorf("the quota's usage is %s, want %s", got, want)
			}
		}
		w.take("before", "")
		w.make(&corev1.ResourceQuota{}, fmt.Sprintf(
			`{metadata: {name: q, namespace: default}, spec: {hard: {requests.storage: 3Gi, %s: 9Gi, %s: "9"}}}`, ofClass, count))
		used("2Gi 2Gi 1")
		w.custom("VolumeSnapshot", `metadata: {name: cheap, namespace: default, annotations: {local.wherry.dev/charge: local=1}},
spec: {source: {persistentVolumeClaimName: data}}`)
		for _, forged := range []string{"", "local=1", "other=1Gi"} {
			change(w.cluster, snapshots.Resource, "default", "cheap",
				func(d *api.Dynamic) { d.Annotations[snapshots.ChargeAnnotation] = forged })
		}
		used("3Gi 3Gi 2")
		_, err := w.admin.Create(t.Context(), snapshots.Object(snapshots.New("default", "third", "data")))
		if !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("a snapshot above the quota: %v", err)
		}

		// A tenant who removes the finalizers gets the quota back, and loses the data.
		change(w.cluster, snapshots.Resource, "default", "cheap", func(d *api.Dynamic) { d.Annotations = nil })
		w.resign()
		w.delete(snapshots.Resource, "default", "cheap")
		change(w.cluster, snapshots.Resource, "default", "cheap", func(d *api.Dynamic) { d.Finalizers = nil })
		w.lead()
		used("2Gi 2Gi 1")
		w.wantStored("v1")

		// A snapshot that precedes its claim is charged before it is taken.
		w.custom("VolumeSnapshot", "metadata: {name: early, namespace: default}, spec: {source: {persistentVolumeClaimName: later}}")
		w.claim("later", "")
		w.userOn("later", "later", "n2")
		w.wantProblem("early", "exceeded quota")
		w.wantStored("v1")
		w.delete(snapshots.Resource, "default", "before")
		pass(aWhile)
		w.wantReady("early")
		used("3Gi 3Gi 1")
	})
}

func TestSnapshotsOfAnotherNamespaceAreOutOfReach(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("secret", "")
		data := w.data("secret")
		w.make(&corev1.Namespace{}, `{metadata: {name: tenant}}`)
		w.make(&rbacv1.RoleBinding{}, `{metadata: {name: eve, namespace: tenant}, subjects: [{kind: User, name: eve}],
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: admin}}`)
		pass(time.Second)
		eve := w.api.As(api.User{Name: "eve"})
		stolen := snapshots.New("tenant", "secret", "")
		stolen.Spec.Source.PersistentVolumeClaimName, stolen.Spec.Source.VolumeSnapshotContentName = nil, &data.Content
		must(eve.Create(t.Context(), snapshots.Object(stolen)))
		pass(time.Second)

		forged := must(snapshots.Get(w.store.Mem().Snapshot(), "tenant", "secret"))
		if problem := snapshots.Problem(forged); !strings.Contains(problem, "is for another snapshot") {
			t.Errorf("a snapshot for a foreign content has the problem %q", problem)
		}
		forged.Status = w.snapshot("secret").Status
		content := w.contents()[0]
		content.Spec.VolumeSnapshotRef = snapshots.Reference(forged)
		for _, user := range []api.User{{Name: "eve"}, {Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}}} {
			_, status := w.api.As(user).UpdateStatus(t.Context(), snapshots.Object(forged))
			_, spec := w.api.As(user).Update(t.Context(), snapshots.Object(content))
			_, handle := w.api.As(user).UpdateStatus(t.Context(), snapshots.Object(content))
			if slices.ContainsFunc([]error{status, spec, handle}, func(err error) bool { return !errors.Is(err, apierr.ErrForbidden) }) {
				t.Errorf("the writes of %s: %v; %v; %v", user.Name, status, spec, handle)
			}
		}
		w.resign()
		must(w.admin.UpdateStatus(t.Context(), snapshots.Object(forged))) // even a forged status gives no access
		if got, err := snapshots.Find(w.store.Mem().Snapshot(), "tenant", "secret"); err == nil {
			t.Errorf("the tenant's snapshot leads to %+v", got)
		}
		w.lead()
		w.delete("namespaces", "", "tenant")
		w.gone("namespaces", "", "tenant")
		w.wantReady("secret")
		w.wantStored("v1")
	})
}

func TestClaimThatCannotRestoreItsSnapshot(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.restore("unknown", "elsewhere")
		w.event("unknown", "ProvisioningFailed", `spec.dataSource: snapshot "elsewhere" not found in namespace default`)
		w.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: small, namespace: default}, spec: {accessModes: [ReadWriteOnce],
resources: {requests: {storage: 1Mi}}, dataSourceRef: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: first}}}`)
		w.userOn("small", "small", "n1")
		w.event("small", "ProvisioningFailed", "spec.resources.requests.storage: must be at least 1Gi")
		if w.volumeOf("unknown") != nil || w.volumeOf("small") != nil {
			t.Error("a claim has got a volume")
		}
	})
}

func TestRevert(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.fill("v2")
		w.revert("first")
		got := claims.TransferOf(w.volumeOf("data"))
		if got.State != claims.Failed || !strings.Contains(got.Problem, "pod db uses the claim") {
			t.Errorf("a revert below a running pod: %+v", got)
		}
		w.delete("pods", "default", "db")
		pass(aWhile)
		w.wantData("data", "v2")

		w.fail(apierr.New(apierr.ErrInvalid, "no space"), nil)
		w.revert("first")
		w.wantData("data", "v2")

		w.fail(apierr.Conflict(pvs, "v", errors.New("a backup reads it")), nil)
		w.revert("first")
		w.delete(snapshots.Resource, "default", "first")
		pass(aWhile)
		w.fail(nil, errNodeDown)
		pass(aWhile)
		if claims.Arriving(w.volumeOf("data")) == "" {
			t.Error("pods may start before the end of the revert is known")
		}
		w.wantStored("v1")
		w.resign()
		w.fail(nil, nil)
		w.lead()
		pass(aWhile)
		w.wantData("data", "v1")
		w.wantObjects(0, 0)
		w.disks.locked(func() {
			if !slices.Equal(w.disks.trash, []string{"v2"}) {
				t.Errorf("the trash has %q, want only the replaced data", w.disks.trash)
			}
		})
	})
}
