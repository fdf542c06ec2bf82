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
		{name: "the next row has reached one volume", held: []rows.Rows{{{Number: 1}, {Number: 5}}, written}},
		{name: "another mixture", held: []rows.Rows{written, written[:1]}, wantFailure: true},
		{name: "two rows have reached one volume", held: []rows.Rows{{{Number: 1}, {Number: 5}, {Number: 6}}, written}, wantFailure: true},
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

			for range 2 { // a mixture that has failed the check must fail it again
				undo := &step{app: shop}
				undo.checkMoment(w, test.held)
				if err := undo.firstFailure(); (err != nil) != test.wantFailure {
					t.Errorf("the check returned %v, want a failure: %t", err, test.wantFailure)
				}
			}
		})
	}
}
