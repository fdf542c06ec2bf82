package controllers_test

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers/autorollback"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// withData runs a test for a Deployment with one pod that rolls back with its data.
func withData(t *testing.T, test func(*rollbackCluster)) {
	t.Helper()
	withApp(t, rollback.Deployments, "data", 1, test)
}

// withBothKinds is like withData, and repeats the test for a StatefulSet.
func withBothKinds(t *testing.T, test func(*rollbackCluster)) {
	t.Helper()
	for _, resource := range []string{rollback.Deployments, rollback.StatefulSets} {
		t.Run(resource, func(t *testing.T) { withApp(t, resource, "data", 1, test) })
	}
}

// undo asks for the rollback of the last update, and waits for the end.
func (w *rollbackCluster) undo() {
	w.request(rollback.Revert, w.record().Undoable().ID)
	w.run(10 * time.Second)
}

// unseen does something while there is no leader.
func (w *rollbackCluster) unseen(do func()) {
	w.resign()
	do()
	w.lead()
}

// skip lets a long time pass, which is faster without controllers.
func (w *rollbackCluster) skip(d time.Duration) { w.unseen(func() { pass(d) }) }

// begin applies a version, and runs until its pod has started.
func (w *rollbackCluster) begin(image string) {
	w.setImage(image)
	w.run(5 * time.Second)
	w.wantPods(image)
}

func TestRollbackWithData(t *testing.T) {
	if autorollback.Identity.User.Name != rollback.Controller {
		t.Fatalf("the controller is %s, but admission trusts %s", autorollback.Identity.User.Name, rollback.Controller)
	}
	withBothKinds(t, func(w *rollbackCluster) {
		w.serve()
		w.update("bad:2")
		w.want("good:1", rollback.RolledBack, "v1 w1")
		w.wantPods("good:1")
		w.wantStored("")
		w.event("app", w.workload().Kind+"Rollback", "Revision app-")
		if want := []string{"v1 w1 v2", "v1 w1 v2"}; !slices.Equal(w.disks.trash, want) {
			w.t.Errorf("the trash has %q, want %q", w.disks.trash, want)
		}

		w.update("bad:2") // a tool applies the template again
		w.want("bad:2", rollback.RolledBack, "v1 w1")
		starts := w.starts
		w.run(pastDeadline)
		w.wantPods("good:1")
		if w.starts != starts {
			w.t.Errorf("%d pods have started after the second failure", w.starts-starts)
		}

		w.edit(func(app rollback.Workload) { delete(app.GetAnnotations(), podspec.RolledBack) })
		w.run(5 * time.Second)
		w.wantPods("bad:2")
		w.update("good:3") // must not get the data of version 2
		w.want("good:3", rollback.Complete, "v1 w1 v3")
		w.wantStored("v1 w1 v1 w1")
	})
}

// TestObstaclesToRollback causes each obstacle while no leader can see it. Neither template nor data may return, until a person asks.
func TestObstaclesToRollback(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		for _, tt := range []struct {
			image, want string
			cause       func()
		}{
			{"bad:2", "was Ready", w.flicker},
			{"bad:3", "was Ready", func() {
				w.flicker()
				w.eachRunning(w.remove)
			}},
			{"bad:4", "the Service peers, which has publishNotReadyAddresses", w.publish},
			{"bad:5", "has used claim b-app-0", func() { w.runJob("b-app-0") }},
		} {
			w.begin(tt.image)
			w.unseen(tt.cause)
			w.run(pastDeadline)
			w.wantRecord(tt.want)
			w.wantPods(tt.image)
			if state := w.workload().Rollout(); state != rollback.Failed {
				w.t.Errorf("%s: the rollout is %s, want Failed", tt.want, state)
			}
			w.undo()
			w.want("good:1", rollback.RolledBack, "v1")
		}
	})
}

// TestReadyWhileTheNodeIsCutOff lets a node report readiness only after the deadline, when its pod is being deleted.
func TestReadyWhileTheNodeIsCutOff(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.cutOff = true
		w.run(pastDeadline)
		w.wantRecord(`"phase":"Aborting"`)
		if w.startJob("a-app-0") != nil {
			w.t.Error("another pod has got the claim during the rollback")
		}
		w.unseen(w.flicker)
		w.cutOff = false
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2 w1")
	})
}

// TestRestoredStateRevertsNothing continues from a state whose record may lack that the new revision has served clients.
func TestRestoredStateRevertsNothing(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.unseen(func() {
			w.eachRunning(w.write)
			w.rewound = w.store.Mem().Snapshot().Revision()
		})
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2 w1")
		w.wantRecord("a restore, recovery or takeover")
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1")

		w.update("bad:3") // later updates are protected again
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

func TestPodThatUsesTheClaimDuringTheSnapshot(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		job := w.startJob("a-app-0")
		w.update("bad:2")
		w.want("bad:2", rollback.Failed, "v1 w1 v2")
		w.wantNoUndo("pod " + job.Name + " uses claim a-app-0")
		w.remove(job)
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1 w1")
	})
}

func TestHostPortForbidsRollback(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.edit(func(app rollback.Workload) {
			app.Template.Spec.Containers[0].Image = "bad:2"
			app.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
		})
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2")
		w.wantRecord("the host's network or ports")
	})
}

// TestPlainUndo returns to the old template by hand. As `kubectl rollout undo` may, it also removes the annotation.
func TestPlainUndo(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		undo := func() {
			w.edit(func(app rollback.Workload) {
				app.Template.Spec.Containers[0].Image = "good:1"
				app.SetAnnotations(nil)
			})
			w.run(pastDeadline)
		}
		enableWith := func(image string) {
			w.edit(func(app rollback.Workload) {
				app.Template.Spec.Containers[0].Image = image
				app.SetAnnotations(map[string]string{podspec.AutoRollback: "data"})
			})
			w.run(5 * time.Second)
			w.wantPods(image)
		}
		w.begin("bad:2")
		undo()
		w.want("good:1", rollback.Complete, "v1")

		enableWith("good:3")
		w.serve()
		undo()
		w.wantPods("good:3")
		w.wantRecord(`"downgrade":true`)

		w.downgrades = true
		w.request(rollback.Proceed, w.record().Delay.Revision)
		w.run(10 * time.Second)
		w.wantPods("good:1")
		w.want("good:1", rollback.Complete, "v1 v3 w1")
	})
}

func TestSecondChangeKeepsTheGoodSnapshot(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.unseen(w.flicker)
		w.update("bad:3")
		w.want("bad:3", rollback.Failed, "v1 v2 w1 v3")
		w.wantStored("v1 v1")
		w.update("good:1")
		w.wantPods("bad:3")
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

func TestSnapshotsOfUpdatesExpire(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.update("good:2")
		w.update("good:3")
		w.restart()
		w.run(pastDeadline)
		w.update("bad:4")
		w.wantStored("v1 v2 v1 v2")
		w.serve()
		w.undo()
		w.want("good:2", rollback.RolledBack, "v1 v2")
		w.update("good:5")
		w.wantStored("v1 v2 v1 v2")

		w.skip(rollback.KeepSnapshots - time.Hour)
		w.run(time.Second)
		w.wantStored("v1 v2 v1 v2")
		pass(time.Hour)
		w.wantStored("")
	})
}

// TestFailingWorkloadKeepsItsSnapshots lets a version fail after its update was complete, while nobody looks.
func TestFailingWorkloadKeepsItsSnapshots(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.update("good:2")
		w.eachRunning(func(p *corev1.Pod) { w.setReady(p, false) })
		w.skip(2 * rollback.KeepSnapshots)
		w.run(time.Second)
		w.flicker()
		w.run(time.Second)
		w.wantStored("v1 v1")

		w.eachRunning(func(p *corev1.Pod) { w.setReady(p, true) })
		w.run(time.Second)
		w.wantStored("v1 v1")
		w.skip(2 * time.Hour)
		w.run(time.Second)
		w.wantStored("")
	})
}

func TestDeletedWorkloadLeavesItsSnapshots(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.flicker()
		w.skip(2 * rollback.KeepSnapshots)
		w.tolerate(w.admin.Delete(t.Context(), w.workload().Key(), metav1.DeleteOptions{}))
		pass(time.Minute)
		w.wantStored("v1 v1")
		w.skip(rollback.KeepSnapshots)
		pass(time.Minute)
		w.wantStored("")
	})
}

func TestFailedSnapshotIsRarelyRepeated(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.fail(apierr.New(apierr.ErrInvalid, "the node has no space"), nil)
		w.update("good:2")
		w.wantRecord("the node has no space")
		w.want("good:2", rollback.Failed, "v1")
		for _, wait := range []time.Duration{0, time.Hour, 2 * time.Hour, 4 * time.Hour, 100 * time.Hour} {
			w.skip(wait)
			w.run(pastDeadline)
			w.wantPods("good:1")
		}
		if w.starts != 5 {
			w.t.Errorf("the old pod has started %d times, want 5", w.starts)
		}
		w.fail(nil, nil)
		w.request(rollback.Retry, w.record().Delay.Revision)
		w.run(pastDeadline)
		w.want("good:2", rollback.Complete, "v1 v2")
	})
}

// TestUpdateNeedsRoomForItsRevert has a node on which the snapshot of 100 MiB fits, but the replaced data would not.
func TestUpdateNeedsRoomForItsRevert(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		setRoom := func(mebibytes int64) {
			change(w.cluster, "nodes", "", "n1", func(n *corev1.Node) {
				metav1.SetMetaDataAnnotation(&n.ObjectMeta, claims.LocalCapacity, strconv.FormatInt(2<<30+mebibytes<<20, 10))
			})
		}
		setRoom(150)
		w.update("good:2")
		w.wantRecord("a rollback needs 100 MiB for the snapshot and as much for the replaced data")
		w.wantPods("good:1")
		w.wantStored("")
		setRoom(400)
		w.request(rollback.Retry, w.record().Delay.Revision)
		w.run(pastDeadline)
		w.want("good:2", rollback.Complete, "v1 v2")
	})
}

func TestQuotaDelaysUpdate(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		limit := func(n string) {
			change(w.cluster, "resourcequotas", "default", "q", func(q *corev1.ResourceQuota) {
				q.Spec.Hard = corev1.ResourceList{"count/" + snapshots.Resource: qty(n)}
			})
			w.run(time.Second)
		}
		w.quota(9)
		limit("0")
		w.update("good:2")
		w.wantRecord("exceeded quota")
		if w.starts != 1 {
			w.t.Error("the old pod was stopped in vain")
		}
		limit("1") // for two claims
		w.run(pastDeadline)
		w.wantRecord(`"outages":1`)
		w.wantPods("good:1")
		w.wantStored("")
	})
}

// TestRollbacksFillNoNode has a namespace whose earlier rollbacks have left more in the trash than its quota allows.
func TestRollbacksFillNoNode(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.make(&corev1.ResourceQuota{}, `{metadata: {name: disk, namespace: default}, spec: {hard: {requests.storage: 4Gi}}}`)
		w.keepDeleted("default", 3<<30)
		w.update("good:2")
		w.wantRecord("quota disk is exceeded on node n1")
		w.wantPods("good:1")
		w.keepDeleted("default", 2<<30) // as after one rollback
		w.run(pastDeadline)
		w.want("good:2", rollback.Complete, "v1 v2")
	})
}

func TestLostSnapshotRevertsNoClaim(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.tolerate(w.admin.Delete(t.Context(), snapshots.Key("default", w.record().Update.Volumes[1].Snapshot), metav1.DeleteOptions{}))
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2")
		w.wantPods("bad:2")
	})
}

func TestFailedRevertKeepsThePodsStopped(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.fail(apierr.New(apierr.ErrInvalid, "the node has no space"), nil)
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2")
		w.wantPods()
		w.fail(nil, nil)
		w.run(2 * time.Minute)
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

func TestPauseAndZeroReplicasStopTheDeadline(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.pause(true)
		w.update("bad:2")
		w.wantPods("good:1")
		w.pause(false)
		w.run(5 * time.Second)
		w.pause(true)
		w.run(pastDeadline)
		w.wantPods("bad:2")
		w.scale(0)
		w.pause(false)
		w.run(pastDeadline)
		w.wantData("a-app-0", "v1 v2")
		w.scale(1)
		w.run(pastDeadline)
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

func TestOrdinalsAreUpdatedInTurn(t *testing.T) {
	withApp(t, rollback.StatefulSets, "data", 3, func(w *rollbackCluster) {
		starts := w.starts
		w.update("bad:2")
		w.wantPods("good:1", "good:1", "good:1")
		if w.starts != starts+2 || len(w.disks.trash) != 2 {
			w.t.Errorf("%d pods have started, and the trash has %q: want only the last ordinal", w.starts-starts, w.disks.trash)
		}

		w.setImage("bad:3")
		w.run(5 * time.Second)
		w.eachRunning(func(p *corev1.Pod) { w.setReady(p, true) })
		w.run(pastDeadline)
		w.wantPods("good:1", "bad:3", "bad:3")
		w.want("bad:3", rollback.Failed, "v1")
		w.undo()
		w.wantPods("good:1", "good:1", "good:1")
		w.wantData("b-app-2", "v1")

		partition := func(n int32) {
			w.edit(func(app rollback.Workload) {
				app.Object.(*appsv1.StatefulSet).Spec.UpdateStrategy.RollingUpdate.Partition = &n
			})
		}
		partition(2)
		w.update("good:4")
		w.wantPods("good:1", "good:1", "good:4")
		partition(0)
		w.run(pastDeadline)
		w.want("good:4", rollback.Complete, "v1 v4")
		w.scale(4)
		w.run(10 * time.Second)
		w.wantNoUndo("claim a-app-3 has no snapshot")
		w.wantRecord("scale down with --replicas 3 first")
	})
}

func TestRollbackWithoutData(t *testing.T) {
	for _, resource := range []string{rollback.Deployments, rollback.StatefulSets} {
		t.Run(resource, func(t *testing.T) { rollBackWithoutData(t, resource) })
	}
}

func rollBackWithoutData(t *testing.T, resource string) {
	withApp(t, resource, "true", 2, func(w *rollbackCluster) {
		w.downgrades = true
		w.setImage("bad:2")
		w.run(5 * time.Second)
		w.unseen(w.flicker) // Kubernetes would never replace this pod of a StatefulSet
		w.run(pastDeadline)
		w.wantPods("good:1", "good:1")
		w.wantStored("")
		w.update("bad:2")
		w.wantPods("good:1", "good:1")
		if app := w.workload(); app.Template.Spec.Containers[0].Image != "bad:2" || app.Rollout() != rollback.RolledBack {
			w.t.Errorf("after the second failure, the rollout is %s with the template %v", app.Rollout(), app.Template)
		}
		w.update("good:3")
		w.wantPods("good:3", "good:3")
		if app := w.workload(); app.Rollout() != rollback.Complete || snapshots.Defined(w.store.Mem().Snapshot()) {
			w.t.Errorf("the rollout is %s, want Complete and no definitions of snapshots", app.Rollout())
		}
	})
}

func TestTenantCannotSteerRollbacks(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.make(&rbacv1.Role{}, `{metadata: {name: r, namespace: default}, rules: [{apiGroups: [apps], resources: ["*"], verbs: ["*"]}]}`)
		w.make(&rbacv1.RoleBinding{}, `{metadata: {name: r, namespace: default}, subjects: [{kind: User, name: tenant}],
roleRef: {kind: Role, name: r}}`)
		w.begin("bad:2")
		w.unseen(w.flicker)
		w.run(time.Second)
		tenant := w.api.As(api.User{Name: "tenant"})
		stored := w.record().String()
		for _, tt := range []struct {
			name, subresource string
			change            func(d *appsv1.Deployment)
			want              error
		}{
			{name: "forge the record", change: func(d *appsv1.Deployment) {
				d.Annotations[rollback.RecordAnnotation] = strings.Replace(stored, `"obstacle"`, `"other"`, 1)
			}},
			{name: "remove the record", subresource: "status", change: func(d *appsv1.Deployment) {
				delete(d.Annotations, rollback.RecordAnnotation)
			}},
			{name: "ask for a revert", want: apierr.ErrForbidden, change: func(d *appsv1.Deployment) {
				d.Annotations[rollback.RequestAnnotation] = "revert:" + w.record().Update.ID
			}},
			{name: "ask for nonsense", want: apierr.ErrInvalid, change: func(d *appsv1.Deployment) {
				d.Annotations[rollback.RequestAnnotation] = "yes"
			}},
			{name: "name another claim", want: apierr.ErrForbidden, change: func(d *appsv1.Deployment) {
				d.Spec.Template.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = "other"
			}},
		} {
			d := w.workload().DeepCopyObject().(*appsv1.Deployment)
			d.ResourceVersion = ""
			tt.change(d)
			if _, err := tenant.UpdateSubresource(t.Context(), d, tt.subresource); !errors.Is(err, tt.want) {
				w.t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
			}
			if got := w.record().String(); got != stored {
				w.t.Errorf("%s: the record is now %s", tt.name, got)
			}
		}
		twin := func() api.Object {
			d := w.workload().DeepCopyObject().(*appsv1.Deployment)
			d.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: "twin", Annotations: d.Annotations}
			return d
		}
		if _, err := tenant.Create(t.Context(), twin()); !errors.Is(err, apierr.ErrForbidden) {
			w.t.Errorf("a workload of a user who may not take snapshots: got %v, want Forbidden", err)
		}
		if r := rollback.RecordOf(must(w.admin.Create(t.Context(), twin()))); r.Data {
			w.t.Errorf("a new workload has brought the record %s", r)
		}
	})
}

// TestOldPodGetsNoNode creates a pod of the old revision during an update, as a controller that lags behind would.
func TestOldPodGetsNoNode(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		old := w.pods()[0].DeepCopy()
		w.begin("bad:2")
		old.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: "late", Labels: old.Labels, OwnerReferences: old.OwnerReferences}
		if _, err := w.admin.Create(t.Context(), old); !errors.Is(err, apierr.ErrForbidden) {
			w.t.Errorf("got %v, want Forbidden", err)
		}
	})
}

// TestRestoredRollbackWaitsForAPerson continues from a state that was saved just before the reverts began.
func TestRestoredRollbackWaitsForAPerson(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.unseen(func() {
			w.eachRunning(w.write)
			w.eachRunning(w.remove)
			r := w.record()
			r.Update.Phase = rollback.Reverting
			r.Update.Cause = rollback.Overdue
			r.Update.Undone = r.Update.To
			saved := w.workload().DeepCopyObject().(api.Object)
			saved.GetAnnotations()[rollback.RecordAnnotation] = r.String()
			must(w.api.As(api.User{Name: rollback.Controller}).Update(w.t.Context(), saved))
			w.rewound = w.store.Mem().Snapshot().Revision()
		})
		w.run(2 * pastDeadline)
		w.wantPods()
		w.wantRecord("restored or taken over during the rollback")
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1")
	})
}
