package patch

import (
	"errors"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

func TestOperationsDoNotMultiplyAList(t *testing.T) {
	doc := `{"a":[` + strings.Repeat("0,", 100_000) + `0]}`
	for _, tt := range []struct {
		name, op string
		times    int
		want     error
	}{
		{"few removals", `{"op":"remove","path":"/a/0"}`, 10, nil},
		{"appends", `{"op":"add","path":"/a/-","value":1}`, 1100, nil},
		{"replacements", `{"op":"replace","path":"/a/0","value":1}`, 1100, nil},
		{"insertions", `{"op":"add","path":"/a/0","value":1}`, 1100, apierr.ErrTooLarge},
		{"moves", `{"op":"move","from":"/a/-1","path":"/a/-"}`, 1100, apierr.ErrTooLarge},
	} {
		body := "[" + strings.Repeat(tt.op+",", tt.times-1) + tt.op + "]"
		if _, err := operations([]byte(doc), []byte(body)); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}
