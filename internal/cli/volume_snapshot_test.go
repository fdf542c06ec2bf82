package cli

import (
	"strings"
	"testing"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const (
	snapshotsPath = "/apis/" + snapshots.APIVersion + "/namespaces/default/volumesnapshots"
	contentsPath  = "/apis/" + snapshots.APIVersion + "/volumesnapshotcontents"
)

// withSnapshot has the snapshot monday of the claim of boundClaim, after a change.
func withSnapshot(change func(*snapshots.Snapshot, *snapshots.Content)) answers {
	snap := snapshots.New("default", "monday", "data")
	snap.UID = "1"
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
	return answers{
		snapshotsPath + "/monday":         snap,
		contentsPath + "/" + content.Name: content,
	}
}

func failedSnapshot(s *snapshots.Snapshot, c *snapshots.Content) {
	s.Status = &snapshotv1.VolumeSnapshotStatus{Error: &snapshotv1.VolumeSnapshotError{Message: new("no\nspace")}}
	c.Status = &snapshotv1.VolumeSnapshotContentStatus{Error: s.Status.Error}
}

func TestVolumeRevert(t *testing.T) {
	v, api, printed := fakeVolumes(t, withData(), withSnapshot(nil))
	wantError(t, v.revert(t.Context(), "data", "monday"), "")
	api.wantWrites(t, "PUT volume: Revert on n1, Reverting")
	if got := claims.TransferOf(api.request(t)).Content; got != "snapcontent-1" {
		t.Errorf("the request names the content %q", got)
	}
	wantPrinted(t, printed, "in the trash, as data-replaced; `wherry -n default volume undelete data` can put them back")
}

func TestVolumeRevertRefusals(t *testing.T) {
	type (
		snapshot = *snapshots.Snapshot
		content  = *snapshots.Content
	)
	for _, tt := range []struct {
		name, snapshot string
		cluster        answers
		want           string
	}{
		{"a pod runs", "monday", inUse(true), "in use by pod db-0: stop its pods first"},
		{"the claim moves", "monday", during(claims.Move, "n2"), "is being moved"},
		{"a foreign volume", "monday", forged(), "not bound to it"},
		{"no such snapshot", "tuesday", nil, "namespace default has no snapshot tuesday"},
		{"another namespace", "shop/monday", nil, "only to a snapshot of its own namespace"},
		{"a foreign content", "monday",
			withSnapshot(func(_ snapshot, c content) { c.Spec.VolumeSnapshotRef.Namespace = "shop" }), "not ready"},
		{
			"another claim", "monday",
			withSnapshot(func(s snapshot, _ content) { s.Spec.Source.PersistentVolumeClaimName = new("logs") }), "is of claim logs",
		},
		{"too small", "monday", withSnapshot(func(_ snapshot, c content) { *c.Status.RestoreSize *= 2 }), "needs 64Mi: enlarge the claim"},
		{"another node", "monday", withSnapshot(func(_ snapshot, c content) { *c.Status.SnapshotHandle = "n2/a" }), "volume move data n2"},
		{"another driver", "monday",
			withSnapshot(func(_ snapshot, c content) { c.Spec.Driver = "csi.example.com" }), "driver csi.example.com"},
		{"deleted", "monday", withSnapshot(func(s snapshot, _ content) { s.DeletionTimestamp = new(metav1.Now()) }), "being deleted"},
		{"failed", "monday", withSnapshot(failedSnapshot), "cannot be restored: no"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, withData(), withSnapshot(nil), tt.cluster)
			wantError(t, v.revert(t.Context(), "data", tt.snapshot), tt.want)
			api.wantWrites(t)
		})
	}
}

func TestSnapshotName(t *testing.T) {
	at := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	if got := snapshotName("data", at); got != "data-20300102-030405" {
		t.Errorf("the name is %q", got)
	}
	if long := snapshotName(strings.Repeat("ab.", 84)+"a", at); len(validation.IsDNS1123Subdomain(long)) > 0 {
		t.Errorf("the name %q is invalid", long)
	}
}

// A restored VolumeSnapshot would be taken anew, and show later data under its former name.
func TestSnapshotsAreNotRestored(t *testing.T) {
	snapshot := &unstructured.Unstructured{Object: map[string]any{"apiVersion": snapshots.APIVersion, "kind": claims.SnapshotKind}}
	if !derived(snapshot) {
		t.Error("the restore of a namespace would create its VolumeSnapshots")
	}
}
