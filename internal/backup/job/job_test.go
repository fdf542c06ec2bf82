package job

import (
	"testing"
)

func TestTogether(t *testing.T) {
	for i, results := range [][]Result{{{}, {}}, {{}}, {{}, {Error: "full"}}, {{}, {Inconsistent: "too slow"}}} {
		if consistent := Together(results, 2)[0].Inconsistent == ""; consistent != (i == 0) {
			t.Errorf("%+v", results)
		}
	}
}
