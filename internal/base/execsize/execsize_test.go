package execsize

import (
	"errors"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	half := []string{strings.Repeat("x", Max/2)}
	for _, tt := range []struct {
		name  string
		lists [][]string
		want  error
	}{
		{"a long script", [][]string{half, {"A=b"}}, nil},
		{"the sum of the lists", [][]string{half, half}, ErrTooLarge},
		{"characters that JSON escapes", [][]string{{strings.Repeat("<", Max/5)}}, ErrTooLarge},
		{"empty arguments", [][]string{make([]string, Max/8)}, ErrTooLarge},
	} {
		if got := Check(tt.lists...); !errors.Is(got, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
