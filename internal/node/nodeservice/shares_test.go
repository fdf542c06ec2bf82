package nodeservice

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func TestWithinShares(t *testing.T) {
	trash := func(namespace string, n, bytes int) []listEntry {
		return slices.Repeat([]listEntry{{namespace: namespace, bytes: bytes, isTrash: true}}, n)
	}
	const mib = 1 << 20
	for _, tt := range []struct {
		name string
		list []listEntry
		want map[string]int
	}{
		{"all fit", slices.Concat(trash("a", 20, mib), trash("b", 4, mib)), map[string]int{"a": 20, "b": 4}},
		{"the largest loses", slices.Concat(trash("a", 4, mib), trash("b", 99, mib)), map[string]int{"a": 4, "b": 20}},
		{"two lose", slices.Concat(trash("a", 2, mib), trash("b", 99, mib), trash("c", 50, mib)), map[string]int{"a": 2, "b": 11, "c": 11}},
		{"many small entries", slices.Concat(trash("a", 9, 1), trash("b", 60_000, 1)), map[string]int{"a": 9, "b": 40_000}},
		{"live volumes stay", append([]listEntry{{namespace: "a", bytes: mib}}, trash("a", 99, mib)...), map[string]int{"a": 25}},
	} {
		got := map[string]int{}
		for _, e := range withinShares(tt.list, func(e listEntry) listEntry { return e }) {
			got[e.namespace]++
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: the entries by namespace differ (-want +got):\n%s", tt.name, diff)
		}
	}
}

func TestLargeStampsDisplaceNoDeletedVolume(t *testing.T) {
	d := &disk{}
	add := func(namespace, name string, images []string) {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
		v := claims.LocalVolume(name, claim, &storagev1.StorageClass{}, "n1")
		stamp := claims.Stamp{Namespace: namespace, Images: images}.Sign([]byte("key"))
		v.Annotations[claims.StampAnnotation] = stamp
		described := claims.Description(v)
		described.Name = name
		described.DeletionTimestamp = new(metav1.Now())
		d.deleted = append(d.deleted, *described)
		d.copies = append(d.copies, points.Report{Form: points.Trash, Handle: name, Stamp: stamp})
	}
	add("shop", "db", nil)
	for i := range 700 {
		add("tenant", fmt.Sprint("v", i), slices.Repeat([]string{strings.Repeat("<", 508)}, 16))
	}
	client := serveDisk(t, d)
	deleted, err := client.Deleted(t.Context())
	if err != nil || len(deleted) < 2 || deleted[0].Name != "db" || deleted[len(deleted)-1].Name != "v699" {
		t.Errorf("got %d deleted volumes and the error %v, want those of shop and the newest of the tenant", len(deleted), err)
	}
	copies, err := client.Copies(t.Context())
	if err != nil || len(copies) < 2 || copies[0].Handle != "db" || copies[len(copies)-1].Handle != "v699" {
		t.Errorf("got %d copies and the error %v, want those of shop and the newest of the tenant", len(copies), err)
	}
}
