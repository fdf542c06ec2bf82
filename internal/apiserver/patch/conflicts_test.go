package patch_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// numbered joins n items, whose format has a verb for the index.
func numbered(format string, n int) string {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(items, ",")
}

func TestManagersDoNotMultiplyConflicts(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	long := strings.Repeat("x", 2000)
	set := `{"f:spec":{"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"` + long + `\"}":{"f:resources":{"f:limits":{` +
		numbered(`"f:r%d":{}`, 450) + `}}}}}}}}`
	body := web + "      - {name: " + long + ", resources: {limits: {" + numbered("r%d: 1", 450) + "}}}\n"
	for _, tt := range []struct {
		name     string
		managers int
		force    bool
		want     error
	}{
		{"few managers", 2, false, apierr.ErrConflict},
		{"many managers", 20, false, apierr.ErrTooLarge},
		{"forced", 20, true, nil},
	} {
		live := deployment()
		for i := range tt.managers {
			live.ManagedFields = append(live.ManagedFields, appliedBy(fmt.Sprint("m", i), set))
		}
		if _, err := f.Apply(k, live, []byte(body), "me", "", tt.force); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %.100v, want %v", tt.name, err, tt.want)
		}
	}
}

// The library quotes each path twice, and JSON escapes the quotation again.
func TestConflictsFitIntoAResponse(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	for _, tt := range []struct {
		name, container string
		want            error
	}{
		{"JSON escapes the name", strings.Repeat("<", 4000), apierr.ErrConflict},
		{"the library escapes the name", strings.Repeat("\x7f", 30000), apierr.ErrTooLarge},
	} {
		set := `{"f:spec":{"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"` + tt.container + `\"}":{"f:resources":{"f:limits":{` +
			numbered(`"f:r%d":{}`, 450) + `}}}}}}}}`
		body := web + fmt.Sprintf("      - {name: %q, resources: {limits: {%s}}}\n", tt.container, numbered("r%d: 1", 450))
		live := deployment()
		live.ManagedFields = append(live.ManagedFields, appliedBy("other", set))
		_, err := f.Apply(k, live, []byte(body), "me", "", false)
		response, encodeErr := json.Marshal(apierr.StatusOf(err))
		if encodeErr != nil {
			t.Fatal(encodeErr)
		}
		if !errors.Is(err, tt.want) || len(response) > 4<<20 {
			t.Errorf("%s: got %d bytes for %.100v, want at most 4 MiB for %v", tt.name, len(response), err, tt.want)
		}
	}
}

func appliedBy(manager, set string) metav1.ManagedFieldsEntry {
	return metav1.ManagedFieldsEntry{
		Manager:    manager,
		Operation:  metav1.ManagedFieldsOperationApply,
		APIVersion: "apps/v1",
		FieldsType: "FieldsV1",
		FieldsV1:   metav1.NewFieldsV1(set),
	}
}
