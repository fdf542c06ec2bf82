package cli

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// wantError checks that err has the words, or is nil if words is empty.
func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
		t.Errorf("error %v, want %q", err, words)
	}
}

func wantPrinted(t *testing.T, printed *strings.Builder, words string) {
	t.Helper()
	if !strings.Contains(printed.String(), words) {
		t.Errorf("printed %q, want %q", printed, words)
	}
}

func TestFollowerRetries(t *testing.T) {
	down := apierr.Unavailable("the member is down")
	continues := func(err error) error { return errContinues("the move", err) }
	for _, tt := range []struct {
		name   string
		stored bool
		ends   []error // the last repeats
		err    string
		calls  int
	}{
		{name: "the member dies", stored: true, ends: []error{down, down, nil}, calls: 3},
		{name: "no member has answered", ends: []error{down}, err: "is down", calls: 1},
		{name: "the work fails", stored: true, ends: []error{down, errors.New("no room")}, err: "no room", calls: 2},
		{name: "a timeout", stored: true, ends: []error{down}, err: "the move continues without this command", calls: 4},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				calls := 0
				f := &follower{report: printedReport{out: io.Discard}, timeout: 2500 * time.Millisecond}
				call := func(context.Context, *follower) error {
					calls++
					if tt.stored && calls == 1 {
						f.show(nil, true)
					}
					return tt.ends[min(calls, len(tt.ends))-1]
				}
				wantError(t, f.run(t.Context(), call, continues), tt.err)
				if calls != tt.calls {
					t.Errorf("%d calls, want %d", calls, tt.calls)
				}
			})
		})
	}
}

func TestSnapshotName(t *testing.T) {
	at := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	if got := snapshotName("data", at); got != "data-20300102-030405" {
		t.Errorf("the name is %q", got)
	}
	if long := snapshotName(strings.Repeat("ab.", 84)+"a", at); len(validation.IsDNS1123Subdomain(long)) > 0 {
		t.Errorf("the name %q is invalid", long)
	}
}
