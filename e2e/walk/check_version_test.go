package walk

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/walk/rows"
)

func TestRestoredVersionMustRunUnlessBroken(t *testing.T) {
	tests := []struct {
		name              string
		restored, running int
		wantFailure       bool
	}{
		{name: "the restored version runs", restored: 1, running: 1},
		{name: "another version runs", restored: 1, running: 3, wantFailure: true},
		{name: "the user has corrected the restored version", restored: 2, running: 3},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := &writer{last: rows.Report{Version: test.running}}
			s := &step{app: &app{name: "album", brokenVersions: []int{2}}}
			s.restoredVersions = map[*writer]int{w: test.restored}

			s.checkRestoredVersion(w, events{jumps: []jump{{}}})

			if err := s.firstFailure(); (err != nil) != test.wantFailure {
				t.Errorf("the check returned %v, want a failure: %t", err, test.wantFailure)
			}
		})
	}
}
