package backupscheduler

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// addReplicaNode is addNode for a node that can hold replicated volumes.
func (b *bed) addReplicaNode(name string) {
	b.addNode(name, "10Gi")
	b.changeNode(name, func(n *corev1.Node) { n.Annotations[claims.ReplicaSupport] = claims.ReplicasSupported })
}

// replicate gives the volume of a series on n1 a second copy on n2.
func (b *bed) replicate(series, content string) {
	b.addReplicaNode("n2")
	v := b.entry(series).Volume
	b.locked(func() { b.disks["n2"][claims.Handle(v)] = content })
	b.put("persistentvolumes", claims.WithReplication(v, claims.NewReplication("n1", "n2", 1)))
}

func TestRestoreFollowsThePrimary(t *testing.T) {
	for _, after := range []time.Duration{stepTime / 2, stepTime * 3 / 2} {
		run(t, after.String(), func(b *bed) {
			series := fourNights(b)
			b.replicate(series, "present")
			b.requestRestore(series, series, snapshotID(3))
			b.lead()
			pass(after)
			forced, err := claims.Forced(b.entry(series).Volume, "n2")
			b.no(err)
			b.put("persistentvolumes", forced)
			pass(2 * time.Minute)
			b.equal("data", b.read(series), "n2:night 3")
			b.equal("the volume is waiting", b.arriving(series), false)
		})
	}
}

func TestBackupSaysThatTheClaimWasReplicated(t *testing.T) {
	run(t, "a converted claim", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.replicate(series, "new")
		b.backUp(series, "saved", fromClone)
		b.deleteClaim(series)
		b.equal("annotation", b.entry(series).Claim.Annotations[claims.WasReplicated], "true")
	})
}

func TestRecoveryOfReplicatedVolume(t *testing.T) {
	removed := func(b *bed, nodes ...string) {
		for _, node := range nodes {
			b.delete("nodes", "", node)
		}
	}
	for _, c := range []struct {
		name string
		// verified means that the nodes have sent their stored records.
		verified   bool
		arrange    func(*bed)
		data       string
		unfinished bool
	}{
		{name: "both nodes are gone", data: "n3:saved", arrange: func(b *bed) {
			removed(b, "n1", "n2")
			b.addNode("n4", "20Gi") // without DRBD
			b.addReplicaNode("n3")
		}},
		{name: "both nodes are blank", verified: true, data: "n1:saved", arrange: func(b *bed) {
			b.addReplicaNode("n1")
			b.addReplicaNode("n2")
		}},
		{name: "the secondary has newer data", verified: true, data: "n1:", arrange: func(b *bed) { b.addReplicaNode("n1") }},
		{name: "a node may know a later primary", data: "n1:", unfinished: true, arrange: func(b *bed) {
			b.addReplicaNode("n1")
			b.addReplicaNode("n2")
		}},
	} {
		run(t, c.name, func(b *bed) {
			series := b.addClaim("data", "n1")
			b.replicate(series, "newer")
			b.backUp(series, "saved", fromClone)
			b.do(view.backupState, job.StateRepository)
			b.no(b.restoreControlPlane(time.Time{}))
			v := b.entry(series).Volume
			r, _ := claims.ReplicationOf(v)
			r.Record = r.Restored(1000)
			if c.verified {
				r.Record = r.Restored(0)
			}
			b.put("persistentvolumes", claims.WithReplication(v, r))
			c.arrange(b)
			b.lead()
			pass(3 * time.Minute)
			b.equal("data", b.read(series), c.data)
			b.equal("the recovery is unfinished", b.view().Recovery != nil, c.unfinished)
		})
	}
}
