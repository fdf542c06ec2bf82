package gc

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestOwnerIsDecodedOnce(t *testing.T) {
	const finalizers, references = 2000, 100 // decoding the owner allocates a string for each finalizer
	codec := api.NewCodec(kinds.Table(), 0)
	st := store.NewLocal(codec)
	owner := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "owner", UID: "u", DeletionTimestamp: new(metav1.Now())}}
	owner.Finalizers = slices.Repeat([]string{metav1.FinalizerDeleteDependents}, finalizers)
	kind, _ := codec.Kinds().Of(owner)
	r, err := kind.Record(owner)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
		t.Fatal(err)
	}
	dependent := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "a"}}
	reference := metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: "owner", UID: "u"}
	dependent.OwnerReferences = slices.Repeat([]metav1.OwnerReference{reference}, references)
	allocations := testing.AllocsPerRun(1, func() {
		if v := checkOwners(view{Snapshot: st.Mem().Snapshot(), inForeground: map[string]bool{}}, dependent); len(v.waiting) != references {
			t.Errorf("%d owners wait, want %d", len(v.waiting), references)
		}
	})
	if allocations > 10*finalizers {
		t.Errorf("the check makes %.0f allocations", allocations)
	}
}
