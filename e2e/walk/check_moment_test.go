package walk

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/walk/rows"
)

func TestOnlyAnAcceptedMixtureMayReturn(t *testing.T) {
	written := rows.Rows{{Number: 1}, {Number: 2}, {Number: 3}, {Number: 4}}
	accepted := []rows.Rows{written[:1], written}
	tests := []struct {
		name        string
		held        []rows.Rows
		wantFailure bool
	}{
		{name: "one moment", held: []rows.Rows{written, written}},
		{name: "the accepted mixture", held: accepted},
		{name: "another mixture", held: []rows.Rows{written[:2], written}, wantFailure: true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := &writer{claims: []string{"orders", "photos"}}
			shop := &app{name: "shop"}
			revert := &step{app: shop}
			revert.excuseMoment("orders")
			revert.checkMoment(w, accepted)
			if err := revert.firstFailure(); err != nil {
				t.Fatalf("the revert of one claim fails the check: %v", err)
			}

			undo := &step{app: shop}
			undo.checkMoment(w, test.held)

			if err := undo.firstFailure(); (err != nil) != test.wantFailure {
				t.Errorf("the check returned %v, want a failure: %t", err, test.wantFailure)
			}
		})
	}
}
