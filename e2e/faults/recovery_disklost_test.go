package faults

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestDiskLost deletes a member's whole disk, and later removes that member from the
// cluster. Each time it must rejoin under its name with the same command, without
// interrupting writes.
func TestDiskLost(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	w := startWriter(t, ns, "w")
	more(t, w, 30)
	lost := harness.Follower(t)

	if err := harness.Shared.Kill(t.Context(), lost, ""); err != nil {
		t.Fatal(err)
	}
	joinAnew(t, lost)
	more(t, w, 30)

	harness.Refused(t, "", []string{"cluster", "members", "remove", "c9"}, "no member is named", "there are c")
	harness.Refused(t, "", []string{"cluster", "members", "transfer-leadership", "c9"}, "no member is named")
	harness.Says(t, "leadership transferred to", "cluster", "members", "transfer-leadership")
	// The removed member stops when it learns of the removal, and rejects all requests
	// until then.
	harness.Eventually(t, func() error {
		out, err := harness.TryWherry(t, "", "cluster", "members", "remove", lost)
		all, listErr := harness.ListMembers(t.Context())
		if listErr == nil && len(all) != 2 {
			listErr = fmt.Errorf("members after the removal: %+v; the command printed %s, %w", all, out, err)
		}
		return listErr
	})
	_ = harness.Shared.Kill(t.Context(), lost, "") // it may have stopped already
	joinAnew(t, lost)
	more(t, w, 30)
	w.end()
	w.check(t)
}

// joinAnew deletes a member's data, makes it join again and starts it.
func joinAnew(t *testing.T, lost string) {
	t.Helper()
	if _, err := harness.On(t.Context(), lost, "", "rm", "-rf", "/var/lib/wherry/controld"); err != nil {
		t.Fatal(err)
	}
	const file = "/root/anew"
	token := harness.Says(t, "", "cluster", "token", "create", "--role", "control")
	if err := harness.Shared.WriteFile(lost, file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	var others []string
	for _, c := range harness.Members {
		if c != lost {
			others = append(others, c+":7443")
		}
	}
	harness.Eventually(t, func() error { // the leader may change in the meantime
		out, err := harness.On(t.Context(), lost, "", "controld", "join", strings.Join(others, ","), "--token-file", file)
		if err != nil {
			return fmt.Errorf("join: %w\n%s", err, out)
		}
		return nil
	})
	if err := harness.Shared.Start(t.Context(), lost, ""); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, func() error {
		if err := harness.CheckMembers(t.Context()); err != nil {
			return fmt.Errorf("%s is not back: %w", lost, err)
		}
		return nil
	})
}
