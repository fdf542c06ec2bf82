package job

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func TestTogether(t *testing.T) {
	const other = "another claim or directory of its application has no backup of the same moment"
	for _, c := range []struct {
		name    string
		results []Result
		// want is Inconsistent of each result, for a group of two claims.
		want []string
	}{
		{"both are consistent", []Result{{}, {}}, []string{"", ""}},
		{"a claim was not in the job", []Result{{}}, []string{other}},
		{"a claim has failed", []Result{{}, {Error: "full"}}, []string{other, other}},
		{"a claim is not consistent", []Result{{}, {Inconsistent: "too slow"}}, []string{other, "too slow"}},
	} {
		var got []string
		for _, r := range Together(c.results, 2) {
			got = append(got, r.Inconsistent)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}

func TestFail(t *testing.T) {
	for _, c := range []struct {
		name string
		err  error
		want Result
	}{
		{"no error keeps the result", nil, Result{Error: "earlier"}},
		{
			"a full repository", fmt.Errorf("write: %w", restic.ErrFull),
			Result{Error: "write: no space left", Full: true},
		},
		{"a volume in use", apierr.New(apierr.ErrConflict, "in use"), Result{Error: "in use", Busy: true}},
	} {
		got := Result{Error: "earlier"}
		got.Fail(c.err)
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}
