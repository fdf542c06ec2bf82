package controllers_test

import (
	"fmt"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/testkit/fakedisks"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestLeaderDiesDuringRestore repeats a restore, and lets the leader die after its first write, its second, and so on.
func TestLeaderDiesDuringRestore(t *testing.T) {
	for _, tt := range []struct {
		name, resource string
		lost           bool
		// replaced has the versions of the objects that the restore keeps.
		replaced string
	}{
		{name: "a lost namespace", resource: rollback.StatefulSets, lost: true},
		{name: "a Deployment in place", resource: rollback.Deployments, replaced: "22"},
		{name: "a StatefulSet in place", resource: rollback.StatefulSets, replaced: "22"},
	} {
		for writes, died := int64(1), true; died && !t.Failed(); writes++ {
			died = false
			withShop(t, fmt.Sprint(tt.name, "/", writes), tt.resource, func(w *shopCluster) {
				if tt.lost {
					w.loseNamespace()
				}
				w.writesLeft.Store(writes)
				w.restore(points.LastBackup).ends(func(d time.Duration) {
					w.run(d)
					if w.writesLeft.Load() == 0 {
						died = true
						w.replaceLeader()
					}
				}, "")
				w.wantRestored(tt.replaced)
				if !died && writes < 10 {
					w.t.Errorf("the store has counted fewer than %d writes", writes)
				}
			})
		}
	}
}

// replaceLeader gives the other controllers and the node time to act on a half-done restore, before the next leader begins.
func (w *shopCluster) replaceLeader() {
	w.run(5 * time.Second)
	w.resign()
	w.writesLeft.Store(-1)
	w.lead()
	w.run(time.Second)
}

func (w *shopCluster) wantRestored(replaced string) {
	w.wantRunning("1")
	if w.transfers != 2 || len(w.volumes()) != 2 {
		w.t.Errorf("got %d transfers and %d volumes, want one of each for each claim", w.transfers, len(w.volumes()))
	}
	app := must(get[api.Object](w.cluster, w.resource, "shop", "app"))
	if owners := w.secret().OwnerReferences; len(owners) != 1 || owners[0].UID != app.GetUID() {
		w.t.Errorf("the Secret has the owners %v, want the workload %s", owners, app.GetUID())
	}
	snap := w.store.Mem().Snapshot()
	var stored string
	for _, obj := range must(restorerecord.Replaced(snap, must(restorerecord.Load(snap, "shop")).Restores[0].ID)) {
		if secret, isSecret := obj.(*corev1.Secret); isSecret {
			stored += string(secret.Data["version"])
		} else {
			stored += savedobjects.TemplateOf(obj).Spec.Containers[0].Image
		}
	}
	if stored != replaced {
		w.t.Errorf("the restore has kept objects of the versions %q, want %q", stored, replaced)
	}
}

// wantFenced checks that no pod runs or can start, and that no object has returned.
func (w *shopCluster) wantFenced() {
	w.t.Helper()
	w.run(time.Minute)
	w.wantRunning()
	if version := string(w.secret().Data["version"]); w.usableVolumes() > 0 || version != "2" {
		w.t.Errorf("%d volumes are usable, and the Secret has version %s; want none, and 2", w.usableVolumes(), version)
	}
}

func (w *shopCluster) wantNoObjects() {
	w.t.Helper()
	for _, resource := range []string{"secrets", w.resource} {
		if got := list[api.Object](w.cluster, resource, "shop"); len(got) > 0 {
			w.t.Errorf("the namespace has got %d %s", len(got), resource)
		}
	}
}

// stalled begins a restore whose data do not arrive before the next call of run.
func (w *shopCluster) stalled() restoreCall {
	w.slow = true
	call := w.restore(points.LastBackup)
	w.run(5 * time.Second)
	w.slow = false
	return call
}

// runUntil allows the leader one write at a time, until the restore has entered a phase.
func (w *shopCluster) runUntil(phase restorerecord.Phase) {
	for range 100 {
		w.resign()
		w.writesLeft.Store(1)
		w.lead()
		w.run(5 * time.Second)
		if must(restorerecord.Load(w.store.Mem().Snapshot(), "shop")).Restores[0].Phase == phase {
			return
		}
	}
	w.t.Fatalf("the restore has not reached the phase %s", phase)
}

func TestRestoreStops(t *testing.T) {
	run := func(name string, test func(*shopCluster)) { withShop(t, name, rollback.Deployments, test) }
	run("one of two claims fails", func(w *shopCluster) {
		w.damaged = "b"
		w.restore(points.LastBackup).ends(w.run, "failed halfway, so the pods stay stopped: claim b: a pack is damaged")
		w.wantFenced()
		w.damaged = ""
		w.restore(points.LastBackup).ends(w.run, "")
		w.wantRunning("1")
	})
	run("a backup that is too large to be read beforehand fails", func(w *shopCluster) {
		w.backups.Endless = "00000002"
		w.damaged = "b"
		w.restore(points.LastBackup).ends(w.run, "each claim keeps its present data: claim b: a pack is damaged.")
		w.wantRunning("2")
		w.damaged = ""
		w.restore(points.LastBackup).ends(w.run, "")
		w.wantRunning("1")
	})
	run("a person accepts the mixed data", func(w *shopCluster) {
		w.damaged = "b"
		w.restore(points.LastBackup).ends(w.run, "as they are, although the volumes may be of different moments")
		w.migrates = true
		w.cancel()
		w.wantRunning("2")
	})
	run("the only claim fails", func(w *shopCluster) {
		w.damaged = "b"
		request := &wherryv1.RestoreApplicationRequest{Namespace: "shop", Subject: claimSubject("b")}
		callRestore(w.t, w.history(w.disk, w.backups), request, points.LastBackup).ends(w.run, "keeps its present data")
		w.wantRunning("2")
	})
	run("no workload returns before its claims", func(w *shopCluster) {
		w.loseNamespace()
		w.damaged = "b"
		w.restore("").ends(w.run, "a pack is damaged")
		w.wantNoObjects()
	})
	run("the restore of a lost namespace is repeated", func(w *shopCluster) {
		w.loseNamespace()
		w.damaged = "b"
		w.restore(points.LastBackup).ends(w.run, "a pack is damaged")
		w.damaged = ""
		w.restore(points.LastBackup).ends(w.run, "")
		w.wantRunning("1")
	})
	run("a tool applies the newer template again", func(w *shopCluster) {
		call := w.stalled()
		w.runUntil(restorerecord.Switching)
		change(w.cluster, w.resource, "shop", "app", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "2" })
		w.replaceLeader()
		call.ends(w.run, "was changed again")
		w.run(time.Minute)
		w.wantRunning()
	})
	run("it is cancelled", func(w *shopCluster) {
		call := w.stalled()
		w.cancel()
		call.ends(w.run, restorerecord.Cancelled)
		w.wantRunning("2")
	})
	run("the state is rewound", func(w *shopCluster) {
		call := w.stalled()
		w.resign()
		w.rewound = w.store.Mem().Snapshot().Revision()
		w.lead()
		call.ends(w.run, "restored or taken over")
		w.wantFenced()
	})
	run("the user's rights are revoked", func(w *shopCluster) {
		call := w.stalled()
		w.delete("clusterrolebindings.rbac.authorization.k8s.io", "", "jane")
		call.ends(w.run, "no longer a cluster administrator")
		w.wantFenced()
	})
	run("the namespace is deleted and created again", func(w *shopCluster) {
		call := w.stalled()
		w.writesLeft.Store(0)
		w.loseNamespace()
		w.make(&corev1.Namespace{}, "{metadata: {name: shop}}")
		w.replaceLeader()
		call.ends(w.run, "the namespace was deleted")
		w.wantNoObjects()
	})
	run("somebody else creates the lost namespace first", func(w *shopCluster) {
		w.loseNamespace()
		w.writesLeft.Store(0)
		call := w.restore("")
		w.make(&corev1.Namespace{}, "{metadata: {name: shop}}")
		w.replaceLeader()
		call.ends(w.run, "somebody has created the namespace")
		w.wantNoObjects()
	})
}

func TestRestoreBringsNoTenantBackWithoutPodSecurity(t *testing.T) {
	withShop(t, "created again by hand", rollback.Deployments, func(w *shopCluster) {
		enforce := func(n *corev1.Namespace) { n.Labels["pod-security.kubernetes.io/enforce"] = "baseline" }
		change(w.cluster, "namespaces", "", "shop", enforce)
		w.backups.BackUp(w.t, "shop", "a", "b")
		const point = "00000004" // the first of these backups
		w.loseNamespace()
		w.make(&corev1.Namespace{}, "{metadata: {name: shop}}")
		w.run(2 * time.Second)
		w.restore(point).ends(w.run, "wherry label namespace shop pod-security.kubernetes.io/enforce=baseline")
		w.wantNoObjects()
		change(w.cluster, "namespaces", "", "shop", enforce)
		w.migrates = true
		w.restore(point).ends(w.run, "")
		w.wantRunning("2")
	})
	withShop(t, "the point before a restore", rollback.Deployments, func(w *shopCluster) {
		enforce := func(n *corev1.Namespace) { n.Labels["pod-security.kubernetes.io/enforce"] = "baseline" }
		change(w.cluster, "namespaces", "", "shop", enforce)
		w.backups.BackUp(w.t, "shop", "a", "b")
		change(w.cluster, w.resource, "shop", "app", func(d *appsv1.Deployment) { d.Spec.Template.Spec.HostPID = true })
		w.run(5 * time.Second)
		clear(w.disk.Volumes)
		w.migrates = true
		w.restore("00000004").ends(w.run, "")
		id := must(restorerecord.Load(w.store.Mem().Snapshot(), "shop")).Restores[0].ID
		w.loseNamespace()
		w.make(&corev1.Namespace{}, "{metadata: {name: shop}}")
		w.run(2 * time.Second)
		w.restore(id).ends(w.run, "without its Pod Security level")
		w.wantNoObjects()
	})
}

func TestRestoreUnderAQuota(t *testing.T) {
	const point = "00000004" // the first backup after those of withShop
	lose := func(w *shopCluster, hard string) {
		w.make(&corev1.ResourceQuota{}, "{metadata: {namespace: shop, name: q}, spec: {hard: {"+hard+"}}}")
		w.backups.BackUp(w.t, "shop", "a", "b")
		w.loseNamespace()
	}
	withShop(t, "the namespace had exceeded it", rollback.Deployments, func(w *shopCluster) {
		lose(w, "count/deployments.apps: 0")
		w.restore(point).ends(w.run, "relax that ResourceQuota")
	})
	withShop(t, "the quota is refused", rollback.Deployments, func(w *shopCluster) {
		lose(w, "count/pods: 9")
		w.make(&admissionv1.ValidatingAdmissionPolicy{}, `{metadata: {name: closed}, spec: {validations: [{expression: "false"}],
matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [resourcequotas]}]}}}`)
		w.make(&admissionv1.ValidatingAdmissionPolicyBinding{}, `{metadata: {name: b},
spec: {policyName: closed, validationActions: [Deny]}}`)
		w.run(2 * time.Second)
		w.restore(point).ends(w.run, "resourcequota/q")
		if got := list[api.Object](w.cluster, w.resource, "shop"); len(got) > 0 {
			w.t.Error("the workload has returned without its quota")
		}
	})
}

func TestRestoreSuspendsMigration(t *testing.T) {
	withShop(t, "a Job of the replaced version", rollback.Deployments, func(w *shopCluster) {
		call := w.stalled()
		w.make(&batchv1.Job{}, `{metadata: {namespace: shop, name: migrate}, spec: {template: {spec: {restartPolicy: Never,
containers: [{name: c, image: "2"}], volumes: [{name: a, persistentVolumeClaim: {claimName: a}}]}}}}`)
		call.ends(w.run, "")
		w.run(time.Minute)
		w.wantRunning("1")
	})
}

func claimSubject(name string) *wherryv1.HistorySubject {
	return &wherryv1.HistorySubject{Kind: "PersistentVolumeClaim", Name: name}
}

// restoreTo calls RestoreApplication for the namespace default, all of whose volumes have data.
func (c *cluster) restoreTo(point string, r *wherryv1.RestoreApplicationRequest) restoreCall {
	disk := &fakedisks.Disk{Volumes: map[string]int64{}}
	for _, v := range list[api.Object](c, pvs, "") {
		disk.Volumes[v.GetName()] = 0
	}
	r.Namespace = "default"
	return callRestore(c.t, c.history(disk, nil), r, point)
}

func TestRestoreUndoesUpdate(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		w.addRestorer(w.store, nil)
		kind, _ := w.api.Kinds().ByKey(w.resource)
		request := &wherryv1.RestoreApplicationRequest{Subject: &wherryv1.HistorySubject{Kind: kind.Kind, Name: "app"}}
		w.restoreTo(points.LastUpdate, request).ends(w.run, "no such restore point")
		w.update("good:2")
		w.register("n2")
		w.transferred("b-app-0", claims.Move, "n2")
		w.restoreTo(points.LastUpdate, request).ends(w.run, "has moved away from its snapshot")
		w.transferred("b-app-0", claims.Move, "n1")
		w.restoreTo(points.LastUpdate, request).ends(w.run, "")
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

func TestSnapshotGoesToNoNodeThatAClassKeepsOut(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.addRestorer(w.store, nil)
		w.offerRoom("n2")
		w.take("monday", "")
		w.wantReady("monday")
		w.make(&storagev1.StorageClass{}, `{metadata: {name: trusted}, provisioner: local.wherry.dev,
volumeBindingMode: WaitForFirstConsumer, allowedTopologies: [{matchLabelExpressions: [{key: trusted, values: ["yes"]}]}]}`)
		change(w.cluster, "nodes", "", "n1", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		beside := &wherryv1.RestoreApplicationRequest{Subject: claimSubject("data"), TargetClaim: "old"}
		w.restoreTo("monday", beside).ends(pass, "does not allow node n2")
		beside.Node = "n2"
		w.restoreTo("monday", beside).ends(pass, "")
	})
}

func TestRestoreToSnapshot(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.addRestorer(w.store, nil)
		w.offerRoom("n2")
		w.take("monday", "")
		w.wantReady("monday")
		w.fill("v2")
		request := &wherryv1.RestoreApplicationRequest{Subject: claimSubject("data")}
		w.restoreTo("monday", request).ends(pass, "has no controller")
		w.restoreTo("tuesday", request).ends(pass, "no such restore point")
		w.restoreTo("monday", &wherryv1.RestoreApplicationRequest{Subject: claimSubject("logs")}).ends(pass, "no such restore point")
		beside := &wherryv1.RestoreApplicationRequest{Subject: claimSubject("data"), TargetClaim: "old", Node: "n2"}
		w.restoreTo("monday", beside).ends(pass, "")
		w.wantData("old", "v1")
		w.wantData("data", "v2")
		w.restoreTo("monday", beside).ends(pass, "volume move old n1")
		w.delete("pods", "default", "db")
		w.restoreTo("monday", request).ends(pass, "")
		w.wantData("data", "v1")
		w.stop("n1", time.Hour)
		pass(time.Minute)
		w.restoreTo("monday", request).ends(pass, "which is not ready")
	})
}
