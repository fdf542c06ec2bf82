package volumeservice

import (
	"errors"
	"testing"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// withSnapshot has the snapshot monday of the claim of boundClaim, after a change.
func withSnapshot(change func(*snapshots.Snapshot, *snapshots.Content)) answers {
	snap := snapshots.New("default", "monday", "data")
	snap.UID = "new"
	snap.Status = &snapshotv1.VolumeSnapshotStatus{ReadyToUse: new(true)}
	content := &snapshots.Content{
		ObjectMeta: metav1.ObjectMeta{Name: snapshots.ContentName(snap)},
		Spec:       snapshotv1.VolumeSnapshotContentSpec{Driver: claims.LocalDriver, VolumeSnapshotRef: snapshots.Reference(snap)},
		Status: &snapshotv1.VolumeSnapshotContentStatus{
			ReadyToUse: new(true), SnapshotHandle: new("n1/snapshot-1"), RestoreSize: new(int64(32 << 20)),
		},
	}
	if change != nil {
		change(snap, content)
	}
	return answers{"volumesnapshots/monday": snapshots.Object(snap), "volumesnapshotcontents/a": snapshots.Object(content)}
}

func failedSnapshot(s *snapshots.Snapshot, c *snapshots.Content) {
	s.Status = &snapshotv1.VolumeSnapshotStatus{Error: &snapshotv1.VolumeSnapshotError{Message: new("no\nspace")}}
	c.Status = &snapshotv1.VolumeSnapshotContentStatus{Error: s.Status.Error}
}

func lostSnapshot(s *snapshots.Snapshot, c *snapshots.Content) {
	failedSnapshot(s, c)
	s.Status.CreationTime = new(metav1.Now())
}

func TestVolumeSnapshot(t *testing.T) {
	tenant := answers{volumePath: apierr.Forbidden("persistentvolumes", "pvc-b", errors.New("no"))}
	taken := answers{"create monday": apierr.AlreadyExists(snapshots.Resource, "monday")}
	forbidden := answers{
		"volumesnapshots":   apierr.New(apierr.ErrNotFound, "no such resource"),
		"configmaps/wherry": &corev1.ConfigMap{Data: map[string]string{"volume-snapshots": "false"}},
	}
	for _, tt := range []struct {
		name    string
		cluster []answers
		err     string
		writes  []string
	}{
		{"by an administrator", []answers{withData(), withSnapshot(nil)}, "", []string{"create monday"}},
		{"by a tenant", []answers{withData(), withSnapshot(nil), tenant}, "", []string{"create monday"}},
		{"no claim", []answers{withSnapshot(nil)}, "not found", nil},
		{"the name is taken", []answers{withData(), withSnapshot(nil), taken}, "choose another name", nil},
		{"a failure", []answers{withData(), withSnapshot(failedSnapshot)}, "no\nspace", []string{"create monday", "delete monday"}},
		{"taken, and lost", []answers{withData(), withSnapshot(lostSnapshot)}, "was taken, but", []string{"create monday"}},
		{"no definitions allowed", []answers{withData(), forbidden}, "remove the setting volume-snapshots", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b := newBed(t, tt.cluster...)
			_, err := all(b.SnapshotVolume(t.Context(),
				&wherryv1.SnapshotVolumeRequest{Namespace: "default", Claim: "data", Snapshot: "monday"}))
			wantRefusal(t, err, tt.err)
			b.wantWrites(tt.writes...)
		})
	}
}

func TestRepeatedSnapshotFollowsTheFirst(t *testing.T) {
	r := &wherryv1.SnapshotVolumeRequest{Namespace: "default", Claim: "data", Snapshot: "monday", RequestId: "1"}
	b := newBed(t, withData(), withSnapshot(func(s *snapshots.Snapshot, _ *snapshots.Content) {
		transfers.SetRequest(&s.ObjectMeta, requestName("", r), "")
	}))
	_, err := all(b.SnapshotVolume(t.Context(), r))
	wantError(t, err, "")
	r.Snapshot = "tuesday"
	_, err = all(b.SnapshotVolume(t.Context(), r))
	wantRefusal(t, err, "used with other arguments")
	b.wantWrites()
}
