package membercmd

import (
	"io"
	"strings"
	"testing"
)

func TestRecoverAsks(t *testing.T) {
	for answer, want := range map[string]bool{"y\n": true, "YES\n": true, "yes": true, "n\n": false, "\n": false, "": false,
		"yellow\n": false} {
		if got, err := confirm(t.Context(), "Continue?", strings.NewReader(answer), io.Discard); got != want || err != nil {
			t.Errorf("%q: %v, %v", answer, got, err)
		}
	}
}
