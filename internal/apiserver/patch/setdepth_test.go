package patch_test

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/apiserver/patch"
)

func TestFieldSetsHaveOneDepthLimit(t *testing.T) {
	_, k := table()
	for levels, valid := range map[int]bool{250: true, 251: false} {
		entries := appliersOf(strings.Repeat(`{"f:a":`, levels-1)+"{"+strings.Repeat("}", levels), 1)
		own, nested := deployment(), deployment()
		own.ManagedFields, nested.Spec.Template.ManagedFields = entries, entries
		ownErr, nestedErr := patch.CheckValues(k, own), patch.CheckValues(k, nested)
		if (ownErr == nil) != valid || (nestedErr == nil) != valid {
			t.Errorf("%d levels: %v, and in a template: %v; want valid: %v", levels, ownErr, nestedErr, valid)
		}
	}
}
