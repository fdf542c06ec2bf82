package patch

import (
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxConflictBytes limits the conflicts that an apply could have. The library lists a path once for each of its managers.
	maxConflictBytes = 16 << 20
	// pathElementBytes is the size of a fieldpath.PathElement. Each conflict has its own copy of the path.
	pathElementBytes = 32
)

// checkConflictSize applies maxConflictBytes to the fields with which an apply by manager can conflict.
func checkConflictSize(owners []metav1.ManagedFieldsEntry, manager, subresource string) error {
	var total int64
	for _, e := range owners {
		own := e.Manager == manager && e.Subresource == subresource && e.Operation == metav1.ManagedFieldsOperationApply
		if !own && e.FieldsV1 != nil {
			total += conflictBytes(e)
		}
	}
	if total > maxConflictBytes {
		return apierr.TooLarge("other managers own too many fields to list the conflicts; force the apply or update the object instead")
	}
	return nil
}

// conflictBytes estimates the size of a conflict with all fields of a stored entry, whose set is valid JSON.
func conflictBytes(e metav1.ManagedFieldsEntry) int64 {
	var total int64
	length := len(e.Manager) + len(e.Subresource) + len(e.APIVersion)
	parents := []int{length}
	set := json.NewDecoder(e.FieldsV1.GetRawReader())
	set.UseNumber()
	for {
		token, err := set.Token()
		if err != nil {
			return total
		}
		switch key, isKey := token.(string); {
		case isKey:
			length = parents[len(parents)-1] + pathElementBytes + len(key)
			total += int64(length)
		case token == json.Delim('{'):
			parents = append(parents, length)
		case token == json.Delim('}'):
			parents = parents[:len(parents)-1]
		}
	}
}
