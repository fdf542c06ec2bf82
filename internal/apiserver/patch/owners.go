package patch

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	// maxOwners limits the entries of managedFields. For each entry, the library converts the object and unites the changed fields.
	maxOwners = 80
	// maxOwnersByApply is the number of entries beyond which an apply cannot add another. It leaves room for the entries
	// of updates, which the library merges into ten.
	maxOwnersByApply = 64
)

// tooCostly reports whether managed fields have too many entries, or too costly a set, for the library to read them.
func tooCostly(owners []metav1.ManagedFieldsEntry) bool {
	return len(owners) > maxOwners || slices.ContainsFunc(owners, func(e metav1.ManagedFieldsEntry) bool {
		return costlySet(e.FieldsV1.GetRawBytes())
	})
}

// readableOwners returns a copy of the managed fields of live, which may be nil. Costly managed fields count as cleared,
// so that the object stays writable.
func readableOwners(live api.Object) []metav1.ManagedFieldsEntry {
	if live == nil || tooCostly(live.GetManagedFields()) {
		return nil
	}
	return slices.Clone(live.GetManagedFields())
}
