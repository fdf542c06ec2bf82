package snapshots

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func readyPair() (*Snapshot, *Content) {
	s := New("shop", "monday", "data")
	s.UID = "1"
	return s, &Content{
		ObjectMeta: metav1.ObjectMeta{Name: "snapcontent-1"},
		Spec:       snapshotv1.VolumeSnapshotContentSpec{Driver: claims.LocalDriver, VolumeSnapshotRef: Reference(s)},
		Status: &snapshotv1.VolumeSnapshotContentStatus{
			ReadyToUse: new(true), SnapshotHandle: new("n1/snapshot-1"), RestoreSize: new(int64(1 << 30)),
			CreationTime: new(int64(1<<62 + 1)),
		},
	}
}

func TestObjectsConvertBothWays(t *testing.T) {
	_, want := readyPair()
	obj := Object(want)
	got, err := Typed[Content](obj)
	if diff := cmp.Diff(want, got); err != nil || diff != "" || obj.Kind != "VolumeSnapshotContent" {
		t.Errorf("a %s comes back with %v (-want +got):\n%s", obj.Kind, err, diff)
	}
}

func TestDataNeedAReadyContentThatNamesTheSnapshot(t *testing.T) {
	if d, err := DataOf(readyPair()); err != nil || d.Place != (Place{"n1", "snapshot-1"}) || d.Namespace != "shop" {
		t.Fatalf("a bound pair has the data %+v, %v", d, err)
	}
	for _, tt := range []struct {
		name   string
		change func(*Content)
	}{
		{"another namespace", func(c *Content) { c.Spec.VolumeSnapshotRef.Namespace = "bank" }},
		{"another name", func(c *Content) { c.Spec.VolumeSnapshotRef.Name = "tuesday" }},
		{"a former snapshot with the name", func(c *Content) { c.Spec.VolumeSnapshotRef.UID = "0" }},
		{"not bound yet", func(c *Content) { c.Spec.VolumeSnapshotRef.UID = "" }},
		{"another driver", func(c *Content) { c.Spec.Driver = "csi.example.com" }},
		{"no status", func(c *Content) { c.Status = nil }},
		{"not ready", func(c *Content) { c.Status.ReadyToUse = new(false) }},
		{"a path as the handle", func(c *Content) { c.Status.SnapshotHandle = new("n1/../volumes/pvc-1") }},
	} {
		s, c := readyPair()
		tt.change(c)
		if d, err := DataOf(s, c); err == nil {
			t.Errorf("%s: the snapshot has the data %+v", tt.name, d)
		}
	}
}

func TestBeginRevert(t *testing.T) {
	d, err := DataOf(readyPair())
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		namespace, node, size string
		want                  bool
	}{
		{"shop", "n1", "1Gi", true},
		{"shop", "n1", "2Gi", true},
		{"shop", "n1", "1023Mi", false},
		{"shop", "n2", "1Gi", false},
		{"bank", "n1", "1Gi", false},
	} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: tt.namespace, Name: "data", UID: "c"}}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tt.size)}
		v, err := BeginRevert(claims.LocalVolume("pv", claim, &storagev1.StorageClass{}, tt.node), d)
		if (err == nil) != tt.want || err == nil && (claims.Arriving(v) == "" || len(claims.ValidateTransfer(v)) > 0) {
			t.Errorf("%+v: got %v, %v", tt, v, err)
		}
	}
}
