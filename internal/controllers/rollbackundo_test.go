package controllers_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers/volumestamp"
	"github.com/wherry-project/wherry/internal/controllers/volumetransfer"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// wantNoUndo checks that the function which status asks, the API and the controller refuse an undo for the same reason.
func (w *rollbackCluster) wantNoUndo(reason string) {
	w.t.Helper()
	if err := w.workload().CheckUndo(w.record(), w.store.Mem().Snapshot()); err == nil || !strings.Contains(err.Error(), reason) {
		w.t.Fatalf("the check of the undo returns %v, want %q", err, reason)
	}
	request := func() api.Object {
		app := w.workload().DeepCopyObject().(api.Object)
		app.GetAnnotations()[rollback.RequestAnnotation] = rollback.Request(rollback.Revert, w.record().Undoable().ID)
		return app
	}
	_, err := w.admin.Update(w.t.Context(), request())
	if len(apierr.Violations(err)) != 1 || !strings.Contains(err.Error(), reason) {
		w.t.Errorf("the API answers %v, want %q", err, reason)
	}
	starts := w.starts
	must(w.api.As(api.User{Name: rollback.Controller}).Update(w.t.Context(), request())) // as if the API had accepted it earlier
	w.run(10 * time.Second)
	if r := w.record(); !strings.Contains(r.Refusal, reason) || w.starts != starts {
		w.t.Errorf("%d pods have started, and the record is %s; want none, and the refusal %q", w.starts-starts, r, reason)
	}
}

// transferred gives the volume of a claim a transfer that has succeeded, and leaves its data as they are.
func (w *rollbackCluster) transferred(claim string, kind claims.TransferKind, node string) {
	w.unseen(func() {
		v := must(claims.Begin(w.volumeOf(claim), node, claims.Transfer{Kind: kind}))
		for {
			v = must(w.api.As(volumetransfer.Identity.User).Update(w.t.Context(), v)).(*corev1.PersistentVolume)
			if !claims.TransferOf(v).Active() {
				return
			}
			v = claims.Advance(v)
		}
	})
}

func TestUndoAfterMove(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		const moved = "claim b-app-0 has moved away from its snapshot, which is on node n1"
		w.register("n2")
		w.begin("bad:2")
		w.transferred("b-app-0", claims.Move, "n2")
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2")
		w.wantNoUndo(moved)
		w.transferred("b-app-0", claims.Move, "n1")
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2")
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

// Only a person may discard what was imported.
func TestUndoAfterImport(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.begin("bad:2")
		w.transferred("b-app-0", claims.Import, "n1")
		w.run(pastDeadline)
		w.want("bad:2", rollback.Failed, "v1 v2")
		w.wantRecord("has got other data")
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

// An undelete replaces the claim too.
func TestUndoAfterTheClaimWasReplaced(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.update("good:2")
		w.scale(0)
		w.run(5 * time.Second)
		w.tolerate(w.admin.Delete(t.Context(), api.Key{Resource: pvcs, Namespace: "default", Name: "b-app-0"}, metav1.DeleteOptions{}))
		w.run(5 * time.Second)
		w.claim("b-app-0", "")
		w.runJob("b-app-0")
		w.wantNoUndo("claim b-app-0 has lost the volume of which the snapshot was taken")
		w.wantData("a-app-0", "v1 v2")
	})
}

// After a restore of the cluster's state, the template may be older than the data. The update that catches up has no way back.
func TestNoUndoOntoNewerData(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		w.lastRan("b-app-0", w.workload().Template.Spec.Containers[0].Name+"=good:2")
		w.update("good:2")
		w.wantNoUndo("had written claim b-app-0 before its snapshot")
	})
}

func TestUndoAfterAForgottenJob(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		w.lastRan("b-app-0", "dump=tools:1")
		w.update("good:2")
		w.undo()
		w.want("good:1", rollback.RolledBack, "v1")
	})
}

// lastRan holds the volume of a claim, as if the state had lost that a container has run on it.
func (w *rollbackCluster) lastRan(claim, entry string) {
	w.unseen(func() {
		hold := claims.Hold{Reason: claims.OtherVersion, Images: []string{entry}}
		must(w.api.As(volumestamp.Identity.User).Update(w.t.Context(), claims.WithHold(w.volumeOf(claim), hold)))
	})
}

// Two reverted commits skip a version, and so does `rollout undo` after a restore has reordered the revisions.
func TestReturnToAnEarlierVersionWaits(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		for _, image := range []string{"good:2", "good:3", "good:4"} {
			w.update(image)
		}
		for _, image := range []string{"good:1", "good:2", "good:3"} {
			w.update(image)
			w.wantPods("good:4")
			w.wantRecord(`"downgrade":true`)
			if got, want := w.record().Delay.Earlier, image != "good:3"; got != want {
				w.t.Errorf("with %s, Delay.Earlier is %v, want %v", image, got, want)
			}
		}
	})
}

func TestReturnToEarlierSettingsIsAnUpdate(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		for _, level := range []string{"info", "debug", "warn", "info"} {
			w.edit(func(app rollback.Workload) { app.Template.Spec.Containers[0].Args = []string{level} })
			w.run(pastDeadline)
			w.want("good:1", rollback.Complete, "v1")
		}
	})
}

// A person has returned to the first version, as a restore does. The second version is then an update again.
func TestUpdateFromAnEarlierVersion(t *testing.T) {
	withBothKinds(t, func(w *rollbackCluster) {
		for _, image := range []string{"good:2", "good:3", "good:4", "good:1"} {
			w.update(image)
		}
		w.wantRecord(`"downgrade":true`)
		w.downgrades = true
		w.request(rollback.Proceed, w.record().Delay.Revision)
		w.run(10 * time.Second)
		for _, image := range []string{"good:2", "good:3"} {
			w.update(image)
			w.wantPods(image)
		}
	})
}
