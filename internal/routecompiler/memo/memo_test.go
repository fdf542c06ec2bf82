package memo

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestValuesFollowTheirObjects(t *testing.T) {
	var table Table[int]
	forSpec := table.GetForSpec
	variant := func(obj metav1.Object, compute func() int) int { return table.GetVariant(obj, "other", compute) }
	for _, step := range []struct {
		name     string
		sweeps   int
		get      func(metav1.Object, func() int) int
		obj      metav1.ObjectMeta
		computes bool
	}{
		{"at first", 0, table.Get, metav1.ObjectMeta{UID: "a", ResourceVersion: "1"}, true},
		{"used since the last sweep", 1, table.Get, metav1.ObjectMeta{UID: "a", ResourceVersion: "1"}, false},
		{"unused between two sweeps", 2, table.Get, metav1.ObjectMeta{UID: "a", ResourceVersion: "1"}, true},
		{"another version", 0, table.Get, metav1.ObjectMeta{UID: "a", ResourceVersion: "2"}, true},
		{"another variant", 0, variant, metav1.ObjectMeta{UID: "a", ResourceVersion: "2"}, true},
		{"a spec", 0, forSpec, metav1.ObjectMeta{UID: "b", ResourceVersion: "3", Generation: 1}, true},
		{"a new status", 0, forSpec, metav1.ObjectMeta{UID: "b", ResourceVersion: "4", Generation: 1}, false},
		{"a new spec", 0, forSpec, metav1.ObjectMeta{UID: "b", ResourceVersion: "5", Generation: 2}, true},
		{"no generation", 0, forSpec, metav1.ObjectMeta{UID: "c", ResourceVersion: "6"}, true},
		{"no generation, another version", 0, forSpec, metav1.ObjectMeta{UID: "c", ResourceVersion: "7"}, true},
		{"no UID", 0, table.Get, metav1.ObjectMeta{ResourceVersion: "8"}, true},
		{"no UID again", 0, table.Get, metav1.ObjectMeta{ResourceVersion: "8"}, true},
	} {
		for range step.sweeps {
			table.Sweep()
		}
		computed := false
		value := step.get(&step.obj, func() int {
			computed = true
			return 1
		})
		if computed != step.computes || value != 1 {
			t.Errorf("%s: computed is %v and the value %d, want %v and 1", step.name, computed, value, step.computes)
		}
	}
}
