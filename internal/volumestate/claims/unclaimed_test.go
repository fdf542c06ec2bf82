package claims

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestWhichDataAreDisposable(t *testing.T) {
	plain := &corev1.PersistentVolumeClaim{}
	ofPod := &corev1.PersistentVolumeClaim{}
	ofPod.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Controller: new(true)}}
	volume := func(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
		return LocalVolume("v", c, &storagev1.StorageClass{}, "n1")
	}
	after := func(kind TransferKind) *corev1.PersistentVolume {
		return with(volume(plain), Transfer{ID: "a", Kind: kind, State: Done})
	}
	deleted := func(v *corev1.PersistentVolume, lived time.Duration) *corev1.PersistentVolume {
		v.CreationTimestamp = metav1.Now()
		v.DeletionTimestamp = &metav1.Time{Time: v.CreationTimestamp.Add(lived)}
		return Description(v)
	}
	populated := plain.DeepCopy()
	populated.Spec.DataSourceRef = &corev1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Archive", Name: "a"}
	youngClone := after(Clone)
	deleted(youngClone, time.Hour)
	fromSnapshot := with(volume(plain), Transfer{ID: "a", Kind: Clone, PartOf: "r", State: Done})
	replaced := after(Clone)
	replaced.Annotations[Replaced] = "true"
	for _, tt := range []struct {
		name        string
		description *corev1.PersistentVolume
		want        bool
	}{
		{"a young claim", deleted(volume(plain), time.Minute), false},
		{"an ephemeral volume", deleted(volume(ofPod), 9*ProtectFor), true},
		{"an ephemeral volume whose claim was taken from its pod", deleted(WithTemplate(volume(ofPod), plain), time.Minute), false},
		{"a young clone", deleted(after(Clone), time.Hour), true},
		{"an old clone", deleted(after(Clone), ProtectFor), false},
		{"a clone after the clock went back", deleted(after(Clone), -time.Hour), false},
		{"a young clone that an undelete has replaced", deleted(replaced, time.Hour), false},
		{"a young clone that a populator has passed on", deleted(WithTemplate(after(Clone), populated), time.Hour), false},
		{"a claim that has just returned from a snapshot", deleted(fromSnapshot, time.Hour), false},
		{"a young restore", deleted(after(Restore), time.Hour), false},
		{"replaced data", Renamed(Description(after(Clone)), ReplacedSuffix), false},
		{"a second copy", Renamed(volume(plain), ReplicaSuffix), false},
		{"the second copy of a young clone", Renamed(youngClone, ReplicaSuffix), true},
		{"the copy from before a move", Renamed(volume(plain), MovedSuffix), true},
	} {
		text, _ := json.Marshal(tt.description)
		if got := DescribesDisposable(text); got != tt.want {
			t.Errorf("%s: disposable is %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestUnclaimedIsLimited(t *testing.T) {
	var all []UnclaimedData
	for i := range 1000 {
		name := fmt.Sprintf("%063d", i)
		long := strings.Repeat(name, 4)
		all = append(all, UnclaimedData{Volume: long, Namespace: name, Claim: long, Held: 1<<40 + int64(i)})
	}
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{UnclaimedAnnotation: FormatUnclaimed(all)}}}
	largest := all[len(all)-1]
	if k := UnclaimedOn(n); k.HeldBy(largest.Volume) != largest.Held || k.Held[largest.Namespace] != largest.Held {
		t.Errorf("the summary of %d bytes lacks the largest data", len(n.Annotations[UnclaimedAnnotation]))
	}
}

func TestQuotaOfLocalCountsTheTrashForItsAlias(t *testing.T) {
	meta := metav1.ObjectMeta{Namespace: "shop", Name: "a"}
	quota := &corev1.ResourceQuota{ObjectMeta: meta}
	quota.Spec.Hard = corev1.ResourceList{"local.storageclass.storage.k8s.io/requests.storage": resource.MustParse("100")}
	node := &corev1.Node{}
	node.Annotations = map[string]string{UnclaimedAnnotation: `{"held":{"shop":130}}`}
	for class, want := range map[string]int64{LocalClass: 30, LocalPathClass: 30, "other": 0} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: meta, Spec: corev1.PersistentVolumeClaimSpec{StorageClassName: &class}}
		if got, _ := QuotaExcess(slices.Values([]*corev1.ResourceQuota{quota}), claim, node); got != want {
			t.Errorf("class %s: the excess is %d, want %d", class, got, want)
		}
		claim.Annotations = map[string]string{corev1.BetaStorageClassAnnotation: ""}
		if got, _ := QuotaExcess(slices.Values([]*corev1.ResourceQuota{quota}), claim, node); got != want {
			t.Errorf("class %s with an empty annotation: the excess is %d, want %d", class, got, want)
		}
	}
}
