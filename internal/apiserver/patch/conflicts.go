package patch

import (
	"encoding/json"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxConflictBytes limits the conflicts that an apply could have. The library lists a path once for each of its managers.
	maxConflictBytes = 16 << 20
	// pathElementBytes is the size of a fieldpath.PathElement. Each conflict has its own copy of the path.
	pathElementBytes = 32
	// maxListedBytes limits the conflicts that an error lists, in its message and again in its causes.
	maxListedBytes = 256 << 10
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
			length = parents[len(parents)-1] + pathElementBytes + len(strconv.Quote(key)) // the library quotes the names in a path
			total += int64(length)
		case token == json.Delim('{'):
			parents = append(parents, length)
		case token == json.Delim('}'):
			parents = parents[:len(parents)-1]
		}
	}
}

// firstConflicts shortens the Status of a conflict to the paths that fit into a response. The message still begins with the number
// of all conflicts.
func firstConflicts(s metav1.Status) metav1.Status {
	if s.Reason != metav1.StatusReasonConflict || s.Details == nil || len(s.Message) <= maxListedBytes {
		return s
	}
	s.Message = strings.ToValidUTF8(s.Message[:maxListedBytes], "") + "… (further conflicts are not listed)"
	details := *s.Details
	details.Causes = nil
	length := 0
	for _, cause := range s.Details.Causes {
		length += len(cause.Field) + len(cause.Message)
		if length > maxListedBytes {
			break
		}
		details.Causes = append(details.Causes, cause)
	}
	s.Details = &details
	return s
}
