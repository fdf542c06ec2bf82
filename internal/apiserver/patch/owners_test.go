package patch_test

import (
	"errors"
	"fmt"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// appliersOf returns n entries with the same field set.
func appliersOf(set string, n int) []metav1.ManagedFieldsEntry {
	var entries []metav1.ManagedFieldsEntry
	for i := range n {
		entries = append(entries, metav1.ManagedFieldsEntry{
			Manager:    fmt.Sprint("m", i),
			Operation:  metav1.ManagedFieldsOperationApply,
			APIVersion: "apps/v1",
			FieldsType: "FieldsV1",
			FieldsV1:   metav1.NewFieldsV1(set),
		})
	}
	return entries
}

func labelFields(n int) string {
	return `{"f:metadata":{"f:labels":{".":{},` + numbered(`"f:\",}%05d":{}`, n) + `}}}`
}

func TestCostlyManagedFieldsAreNotRead(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	for _, tt := range []struct {
		name    string
		entries []metav1.ManagedFieldsEntry
		// The number of entries after each kind of write.
		sent, updated, applied int
	}{
		{"most managers", appliersOf(labelFields(1), 80), 80, 80, 80},
		{"too many managers", appliersOf(labelFields(1), 81), 1, 0, 2},
		{"widest sets", appliersOf(labelFields(10_000), 3), 3, 3, 3},
		{"too wide sets", appliersOf(labelFields(10_001), 3), 1, 0, 2},
	} {
		live := deployment()
		live.Annotations = map[string]string{"a": "b"}
		live.ManagedFields = appliersOf(labelFields(1), 1)
		obj := live.DeepCopy()
		obj.ManagedFields = tt.entries
		if err := f.Update(k, live, obj, "me", ""); err != nil || len(obj.ManagedFields) != tt.sent {
			t.Errorf("%s, sent: %d entries, %v; want %d", tt.name, len(obj.ManagedFields), err, tt.sent)
		}
		live.ManagedFields = tt.entries
		obj = live.DeepCopy()
		if err := f.Update(k, live, obj, "me", "status"); err != nil || len(obj.ManagedFields) != tt.updated {
			t.Errorf("%s, updated: %d entries, %v; want %d", tt.name, len(obj.ManagedFields), err, tt.updated)
		}
		obj = live.DeepCopy()
		if err := f.Restore(k, live, obj); err != nil || len(obj.ManagedFields) != tt.updated {
			t.Errorf("%s, restored: %d entries, %v; want %d", tt.name, len(obj.ManagedFields), err, tt.updated)
		}
		out, err := f.Apply(k, live, []byte(web), "m0", "", true)
		if err != nil {
			t.Fatalf("%s, applied: %v", tt.name, err)
		}
		if got := len(out.GetManagedFields()); got != tt.applied {
			t.Errorf("%s, applied: %d entries, want %d", tt.name, got, tt.applied)
		}
	}
}

func TestAppliesDoNotAccumulateManagers(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	for n, want := range map[int]error{63: nil, 64: apierr.ErrTooLarge} {
		live := deployment()
		live.ManagedFields = appliersOf(labelFields(1), n)
		if _, err := f.Apply(k, live, []byte(web), "me", "", true); !errors.Is(err, want) {
			t.Errorf("%d managers: got %v, want %v", n, err, want)
		}
	}
}
