package controllers_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/controllers/volumetransfer"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	protocol "github.com/wherry-project/wherry/internal/volumestate/replicas"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// editRecord changes the record of a claim's volume, which becomes replicated on n1 and n2 if it is not yet.
func (w snapshotCluster) editRecord(claim string, edit func(*claims.Replication)) {
	w.t.Helper()
	v := w.volumeOf(claim)
	r, replicated := claims.ReplicationOf(v)
	if !replicated {
		r = claims.NewReplication("n1", "n2", 1)
	}
	edit(&r)
	must(w.api.As(volumetransfer.Identity.User).Update(w.t.Context(), claims.WithReplication(v, r)))
}

// failOver makes n2 the primary of claims, with a copy of their data, and takes n1 away. No leader may run meanwhile.
func (w snapshotCluster) failOver(names ...string) {
	for _, node := range []string{"n1", "n2"} {
		change(w.cluster, "nodes", "", node, func(n *corev1.Node) {
			metav1.SetMetaDataAnnotation(&n.ObjectMeta, claims.ReplicaSupport, claims.ReplicasSupported)
		})
	}
	lost := must(get[*corev1.Node](w.cluster, "nodes", "", "n1")).DeepCopy()
	lost.Status.Conditions[0].Status = corev1.ConditionUnknown
	must(w.admin.UpdateStatus(w.t.Context(), lost))
	for _, claim := range names {
		w.editRecord(claim, func(*claims.Replication) {})
		v := must(claims.Forced(w.volumeOf(claim), "n2"))
		must(w.admin.Update(w.t.Context(), v))
		w.disks.locked(func() { w.disks.volumes["n2/"+v.Name] = w.disks.volumes["n1/"+v.Name] })
	}
}

// stepSecondary takes the next step of a secondary that is back, and of its primary.
func stepSecondary(r *claims.Replication) {
	var c protocol.Change
	switch {
	case r.Secret == "":
		c = protocol.Change{Kind: protocol.Join, Node: r.Secondary, Secret: "secret"}
	case !r.InSync:
		c = protocol.Change{Kind: protocol.Synced, Node: r.Primary}
	case r.Wanted:
		c = protocol.Change{Kind: protocol.Promote, Node: r.Secondary}
	default:
		return
	}
	c.Epoch = r.Epoch
	r.Record = must(r.Apply(c, true))
	r.Reports = map[string]claims.Report{r.Primary: {Promoted: true}}
}

// The snapshots stay on n1. While that node is away, the old template must not start on the new data.
func TestRollbackWaitsForTheNodeOfItsSnapshots(t *testing.T) {
	withData(t, func(w *rollbackCluster) {
		names := []string{"a-app-0", "b-app-0"}
		w.begin("bad:2")
		w.register("n2")
		w.unseen(func() {
			w.failOver(names...)
			w.remove(w.pods()[0])
		})
		for end := time.Now().Add(pastDeadline); time.Now().Before(end); pass(time.Second) {
			for _, p := range w.pods() {
				if p.Spec.Containers[0].Image != "bad:2" {
					t.Fatalf("pod %s has the old template; the record is %s", p.Name, w.record())
				}
				if p.DeletionTimestamp != nil {
					w.remove(p)
				}
			}
		}
		w.wantRecord("is on node n1, which is not ready: the rollback waits for that node")
		w.want("bad:2", rollback.Failed, "v1 v2")

		w.report("n1")
		for range 80 {
			for _, claim := range names {
				pass(time.Millisecond) // no controller writes the volume at the same time
				w.editRecord(claim, stepSecondary)
			}
			w.run(time.Second)
		}
		w.want("good:1", rollback.RolledBack, "v1")
		w.wantPods("good:1")
	})
}

// The node of an unanswered attempt may never return.
func TestSnapshotIsTakenOnTheNewPrimary(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.fail(nil, errNodeDown)
		w.take("first", "")
		w.resign()
		w.failOver("data")
		w.fill("v2")
		w.fail(nil, nil)
		w.lead()
		pass(aWhile / 4)
		w.wantReady("first")
		if got := w.data("first").Node; got != "n2" {
			t.Errorf("the snapshot is on node %s, want n2", got)
		}
		w.wantStored("v1 v2") // nothing was asked of n1
	})
}
