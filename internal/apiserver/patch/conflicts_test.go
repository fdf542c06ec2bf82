package patch_test

import (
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
			live.ManagedFields = append(live.ManagedFields, metav1.ManagedFieldsEntry{
				Manager:    fmt.Sprint("m", i),
				Operation:  metav1.ManagedFieldsOperationApply,
				APIVersion: "apps/v1",
				FieldsType: "FieldsV1",
				FieldsV1:   metav1.NewFieldsV1(set),
			})
		}
		if _, err := f.Apply(k, live, []byte(body), "me", "", tt.force); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %.100v, want %v", tt.name, err, tt.want)
		}
	}
}
