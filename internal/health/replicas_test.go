package health_test

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// changeReplicas returns a step in which the nodes change the record of the claim data, or their reports.
func changeReplicas(change func(r *claims.Replication, primary, secondary *claims.Report)) func(*testCluster) {
	return func(c *testCluster) {
		name := lookup[*corev1.PersistentVolumeClaim](c, "PersistentVolumeClaim", "data").Spec.VolumeName
		v := lookup[*corev1.PersistentVolume](c, "PersistentVolume", name)
		r, _ := claims.ReplicationOf(v)
		r.Epoch++
		primary := claims.Report{Epoch: r.Epoch, Complete: true, Promoted: true}
		secondary := claims.Report{Epoch: r.Epoch, Complete: true}
		change(&r, &primary, &secondary)
		r.Reports = map[string]claims.Report{r.Primary: primary, r.Secondary: secondary}
		stored := must(kindNamed("PersistentVolume").Record(claims.WithReplication(v, r)))
		c.commit(store.Change{Op: store.Put, Key: stored.Key, Record: stored})
	}
}

func replicaScenarios() []scenario {
	synchronized := changeReplicas(func(r *claims.Replication, _, _ *claims.Report) {
		r.Secret = "S"
		r.InSync = true
	})
	replicated := func(c *testCluster) {
		withoutBackups := `{kind: Namespace, metadata: {name: default, annotations: {wherry.dev/backup-schedule: never}}}`
		c.apply(withoutBackups, claim("storageClassName: replicated"),
			deployment("db", "image: good", "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"))
		pass(time.Minute)
		synchronized(c)
	}
	return []scenario{
		{
			name:    "a secondary does not synchronize",
			want:    "claim default/data: ClaimDegraded",
			says:    "no handshake",
			prepare: replicated,
			cause: changeReplicas(func(r *claims.Replication, _, secondary *claims.Report) {
				r.InSync = false
				secondary.Problem = "no handshake"
			}),
			after: synchronized,
		},
		{
			name:    "a pod with a local claim uses a replicated claim",
			want:    "claim default/data: ClaimPinned",
			says:    "because of its other claims",
			prepare: replicated,
			cause: applying(
				`{kind: PersistentVolumeClaim, metadata: {name: cache},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`,
				deployment("db", "image: good",
					"volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, "+
						"{name: c, persistentVolumeClaim: {claimName: cache}}]")),
			after: applying(deployment("db", "image: good", "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")),
		},
		{
			name:    "a primary stays suspended",
			want:    "claim default/data: ClaimSuspended",
			prepare: replicated,
			cause:   changeReplicas(func(_ *claims.Replication, primary, _ *claims.Report) { primary.Suspended = true }),
			after:   synchronized,
		},
		{
			name:    "the disk of the only current copy fails",
			want:    "claim default/data: ClaimWaiting",
			says:    "may lack the last writes",
			prepare: replicated,
			cause: changeReplicas(func(r *claims.Replication, primary, secondary *claims.Report) {
				r.InSync = false
				r.Failed = true
				*primary = claims.Report{Epoch: r.Epoch, DiskFailed: true}
				secondary.Promoted = true // the command waits for this report, and the simulated nodes stand still meanwhile
			}),
			after: synchronized,
		},
		{
			name:    "a cluster with a replicated claim shrinks to one member",
			want:    "cluster: NoFailover",
			prepare: replicated,
			cause:   onMachines(func(m *machines) { m.members = map[string]*member{"c1": m.members["c1"]} }),
			after: onMachines(func(m *machines) {
				m.members["c4"] = newMember()
				m.members["c5"] = newMember()
			}),
		},
	}
}
