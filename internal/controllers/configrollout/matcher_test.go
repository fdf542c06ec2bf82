package configrollout

import (
	"fmt"
	"strings"
	"testing"
)

func TestWorkOfExpressionsIsLimited(t *testing.T) {
	costly := strings.Repeat(".*a", 200)
	for _, tt := range []struct {
		name, expression string
		names, length    int
		wantAll          bool
	}{
		{"a large namespace", "[0-9]+a*|database-.*", 2000, 50, true},
		{"a long name", costly, 1, 10000, false},
		{"many names", costly, 50, 250, false},
	} {
		matches := matcher(tt.expression + ", plain")
		matched := 0
		for i := range tt.names {
			if matches(fmt.Sprint(i, strings.Repeat("a", tt.length))) {
				matched++
			}
		}
		if all := matched == tt.names; all != tt.wantAll {
			t.Errorf("%s: the expression ran on %d of %d names; want all: %v", tt.name, matched, tt.names, tt.wantAll)
		}
		if !matches("plain") {
			t.Errorf("%s: a plain name no longer matches", tt.name)
		}
	}
}
