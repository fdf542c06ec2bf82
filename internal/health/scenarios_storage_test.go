package health_test

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// fillClaimAtItsLimit lets the claim data grow up to its present size, and reports it as nearly full.
func fillClaimAtItsLimit(c *testCluster) {
	claim := lookup[*corev1.PersistentVolumeClaim](c, "PersistentVolumeClaim", "data").DeepCopy()
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, claims.Grow, "1Gi")
	claim.Status.Conditions = append(claim.Status.Conditions, corev1.PersistentVolumeClaimCondition{
		Type:               claims.NearlyFull,
		Status:             corev1.ConditionTrue,
		LastTransitionTime: metav1.Now(),
	})
	r := must(kindNamed("PersistentVolumeClaim").Record(claim))
	c.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
}

// hold returns a step that gives the volume of the claim data a hold, as the search after a restore of the state does.
func hold(h claims.Hold) func(*testCluster) {
	return func(c *testCluster) {
		name := lookup[*corev1.PersistentVolumeClaim](c, "PersistentVolumeClaim", "data").Spec.VolumeName
		r := must(kindNamed("PersistentVolume").Record(claims.WithHold(lookup[*corev1.PersistentVolume](c, "PersistentVolume", name), h)))
		c.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
	}
}

// withMountedClaim starts the Deployment db, whose container mounts the claim data.
func withMountedClaim(c *testCluster) {
	const onVolume = "nodeSelector: {kubernetes.io/hostname: n1}, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"
	withBackups(c)
	c.apply(deployment("db", "image: good, volumeMounts: [{name: data, mountPath: /data}]", onVolume))
}

func storageScenarios() []scenario {
	const ofState, ofClaim = true, false
	longAgo := func() time.Time { return time.Now().AddDate(0, 0, -30) }
	return []scenario{
		{
			name:  "the class of a claim does not exist",
			want:  "claim default/data: ClaimPending",
			cause: applying(claim("storageClassName: longhorn")),
		},
		{
			name:    "a nearly full claim is at the limit of its growth",
			want:    "claim default/data: ClaimCannotGrow",
			says:    "limits it to 1Gi",
			prepare: withBackups,
			cause:   fillClaimAtItsLimit,
		},
		{
			name:    "data are being restored",
			want:    "claim default/data: ClaimArriving",
			prepare: withBackups,
			cause:   transfer(`"kind":"Restore","state":"Restoring"`),
			after:   transfer(`"kind":"Restore","state":"Done"`),
		},
		{
			name:    "a restore fails",
			want:    "claim default/data: RestoreFailed",
			says:    "a pack is missing",
			prepare: withBackups,
			cause:   transfer(`"kind":"Restore","state":"Restoring","problem":"a pack is missing"`),
			after:   transfer(`"kind":"Restore","state":"Done"`),
		},
		{
			name:    "a move fails",
			want:    "claim default/data: TransferFailed",
			prepare: withBackups,
			cause:   transfer(`"kind":"Move","from":"n2","state":"Moving","problem":"no space"`),
			after:   transfer(`"kind":"Move","state":"Done"`),
		},
		{
			name:    "a restore was given up",
			want:    "claim default/data: RestoreFailed",
			says:    "its last restore has failed: no space",
			prepare: withBackups,
			cause:   transfer(`"kind":"Restore","state":"Failed","problem":"no space"`),
		},
		{
			name:    "an import was given up",
			want:    "claim default/data: TransferFailed",
			says:    "its last import has failed",
			prepare: withBackups,
			cause:   transfer(`"kind":"Import","state":"Failed","problem":"interrupted"`),
		},
		{
			name:    "a restored state waits for a node that may have newer data",
			want:    "claim default/data: ClaimAwaitsNode",
			prepare: withBackups,
			cause:   hold(claims.Hold{Reason: claims.Searching, Nodes: []string{"n2"}}),
			after:   hold(claims.Hold{}),
		},
		{
			name:    "a restored state finds two lines of a claim's data",
			want:    "claim default/data: ClaimAwaitsChoice",
			says:    "two copies have continued apart",
			prepare: withBackups,
			cause:   hold(claims.Hold{Reason: claims.Choosing, Why: "two copies have continued apart"}),
		},
		{
			name:    "a restored state has an older image than the data",
			want:    "claim default/data: ClaimOfOtherVersion",
			says:    "newer",
			prepare: withMountedClaim,
			cause:   hold(claims.Hold{Reason: claims.OtherVersion, Images: []string{"main=newer"}}),
			edit:    "s/image: good/image: newer/",
		},
		{
			name:    "a claim requests more than its node has",
			want:    "claim default/data: ClaimCannotGrow",
			says:    "it requests 900Gi, but stays at 1Gi: node n1 has only",
			prepare: withBackups,
			cause: func(c *testCluster) {
				must(c.shell(`wherry -n default patch pvc/data -p '{"spec":{"resources":{"requests":{"storage":"900Gi"}}}}'`, ""))
			},
		},
		{
			name:    "the backup of a claim fails",
			want:    "claim default/data: BackupFailed",
			prepare: withBackups,
			cause:   changeSeries(ofClaim, func(s *backupcatalog.Series) { s.Backup = failedTask() }),
		},
		{
			name:      "the backup of the state is late",
			want:      "cluster: BackupOverdue",
			prepare:   withBackups,
			cause:     changeSeries(ofState, func(s *backupcatalog.Series) { s.Backup.Succeeded = longAgo() }),
			backdated: true,
		},
		{
			name:    "a backup is not consistent",
			want:    "claim default/data: BackupNotConsistent",
			prepare: withBackups,
			cause: changeSeries(ofClaim, func(s *backupcatalog.Series) {
				s.Backup = failedTask()
				s.Backup.Inconsistent = true
			}),
		},
		{
			name:    "the drill of the state fails",
			want:    "cluster: DrillFailed",
			prepare: withBackups,
			cause:   changeSeries(ofState, func(s *backupcatalog.Series) { s.Drill = failedTask() }),
		},
		{
			name:      "the drill of a claim is late",
			want:      "claim default/data: DrillOverdue",
			prepare:   withBackups,
			cause:     changeSeries(ofClaim, func(s *backupcatalog.Series) { s.Drill.Succeeded = longAgo() }),
			backdated: true,
		},
		{
			name:    "the repository is append-only",
			want:    "claim default/data: RetentionFailed",
			prepare: withBackups,
			cause:   changeSeries(ofClaim, func(s *backupcatalog.Series) { s.Retention = failedTask() }),
			after:   applying(settings(`backup-retention: "false"`)),
		},
	}
}
