package controllers_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// A snapshot that is requested during a revert must show the data after the revert.
func TestSnapshotWaitsForArrivingData(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.fill("v2")
		w.delete("pods", "default", "db")
		pass(aWhile)
		w.fail(apierr.Conflict(pvs, "v", errors.New("a backup reads it")), nil)
		w.revert("first")
		w.take("second", "")
		w.wantProblem("second", "the snapshot is taken afterwards")
		w.fail(nil, nil)
		pass(2 * aWhile)
		w.wantReady("second")
		w.wantStored("v1 v1")
	})
}

// An unanswered attempt may have left data on the node that had the volume before a move.
func TestSnapshotLeavesNoDataOnTheFormerNode(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		const former = "n2/snapshot-1"
		w.fail(errNodeDown, nil)
		w.take("first", "")
		w.resign()
		change(w.cluster, snapshots.ContentResource, "", w.contents()[0].Name,
			func(d *api.Dynamic) { d.Annotations[snapshots.Requested] = former })
		w.disks.locked(func() { w.disks.snapshots[former] = "before the move" })
		w.fail(nil, nil)
		w.lead()
		pass(aWhile)
		w.wantReady("first")
		w.wantStored("v1")
	})
}

// A new claim of the same name has other data, which must not pass for the snapshot.
func TestSnapshotOfRecreatedClaimFails(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.fail(errNodeDown, nil)
		w.take("first", "")
		w.delete("pods", "default", "db")
		w.delete(pvcs, "default", "data")
		pass(time.Second)
		change(w.cluster, pvcs, "default", "data", func(c *corev1.PersistentVolumeClaim) { c.Finalizers = nil })
		w.claim("data", "")
		w.userOn("db2", "data", "n1")
		w.fill("other")
		w.fail(nil, nil)
		pass(aWhile)
		w.wantProblem("first", "has got another volume meanwhile")
		w.wantStored("")
	})
}

// The controller checks a revert itself, since the volume may have changed after the client's check.
func TestRevertOnAnotherNodeFails(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.take("first", "")
		w.claim("other", "")
		w.userOn("other", "other", "n2")
		w.delete("pods", "default", "other")
		pass(aWhile)
		request := claims.Transfer{Kind: claims.Revert, Content: w.data("first").Content}
		must(w.admin.Update(t.Context(), must(claims.Begin(w.volumeOf("other"), "n2", request))))
		pass(time.Minute)
		got := claims.TransferOf(w.volumeOf("other"))
		if got.State != claims.Failed || !strings.Contains(got.Problem, "the snapshot is on node n1") {
			t.Errorf("the transfer is %+v, want a failure that names the snapshot's node", got)
		}
	})
}

func TestRevertsOnASilentNodeDelayNoOtherNode(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		const silence = 5 * time.Minute
		w.take("first", "")
		w.fill("v2")
		w.delete("pods", "default", "db")
		var stuck []string
		for i := range 17 { // more than the controller has workers
			name := fmt.Sprint("stuck", i)
			w.claim(name, "")
			w.userOn(name, name, "n2")
			w.delete("pods", "default", name)
			stuck = append(stuck, name)
		}
		w.disks.locked(func() {
			w.disks.snapshots["n2/snapshot-1"] = "old"
			w.disks.revertDelays = map[string]time.Duration{"n2": silence}
		})
		w.provide("remote", "n2/snapshot-1")
		pass(aWhile)
		for _, name := range stuck {
			must(w.admin.Update(t.Context(), must(snapshots.BeginRevert(w.volumeOf(name), w.data("remote")))))
		}
		pass(time.Second)

		w.revert("first")
		w.restore("copy", "first")
		w.userOn("reader", "copy", "n1")
		pass(aWhile)
		w.wantData("data", "v1")
		w.wantData("copy", "v1")

		w.disks.locked(func() { w.disks.revertDelays = nil })
		pass(silence)
		for _, name := range stuck {
			w.wantData(name, "old")
		}
	})
}

// A restore from the trash deletes the claim, and ends only when the claim is gone.
func TestWaitingSnapshotHoldsUpNoRestore(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.delete("pods", "default", "db")
		volume := must(get[*corev1.PersistentVolumeClaim](w.cluster, pvcs, "default", "data")).Spec.VolumeName
		change(w.cluster, pvs, "", volume, func(v *corev1.PersistentVolume) { *v = *claims.WithFence(v, true) })
		w.take("first", "")
		w.wantProblem("first", "the snapshot is taken afterwards")
		w.delete(pvcs, "default", "data")
		pass(time.Minute)
		w.gone(pvcs, "default", "data")
		w.wantProblem("first", "deleted during its restore")
	})
}

func TestRefusedSnapshotHoldsNoClaim(t *testing.T) {
	withSnapshots(t, func(_ *testing.T, w snapshotCluster) {
		w.take("refused", "volumeSnapshotClassName: none")
		w.take("taken", "")
		w.delete("pods", "default", "db")
		w.delete(pvcs, "default", "data")
		pass(time.Minute)
		w.gone(pvcs, "default", "data")
	})
}
