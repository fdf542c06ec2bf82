package cli

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/testkit"
)

// fakeRestores lets its caller choose a point, and loses its connection once it has stored a restore.
type fakeRestores struct {
	wherryv1.UnimplementedHistoryServer
	calls chan string
}

func (f fakeRestores) serve(t *testing.T) wherryv1.HistoryClient {
	return wherryv1.NewHistoryClient(testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterHistoryServer(s, f) }))
}

func (f fakeRestores) RestoreApplication(r *wherryv1.RestoreApplicationRequest, out wherryv1.History_RestoreApplicationServer) error {
	switch {
	case r.GetNamespace() == "complete":
		return apierr.FailedPrecondition(errors.New("nothing is missing"), apierr.Violation{Type: "NOTHING_MISSING"})
	case r.GetMoment() == nil:
		return apierr.FailedPrecondition(errors.New("it was deleted twice"),
			apierr.Violation{Type: "CHOICE", Subject: "points/empty", Description: "1h old"},
			apierr.Violation{Type: "CHOICE", Subject: "points/$(reboot)"},
			apierr.Violation{Type: "CHOICE", Subject: "points/first", Description: "3h old"})
	case r.GetValidateOnly():
		f.calls <- "plan:" + r.GetPoint()
		plan := &wherryv1.RestorePlan{Etag: "seen", Running: r.GetPoint() == "running"}
		plan.Claims = []*wherryv1.ClaimRestore{{Claim: "data", ReplacesData: true}}
		return out.Send(&wherryv1.RestoreApplicationResponse{Plan: plan})
	case r.GetPoint() == "damaged":
		return apierr.FailedPrecondition(errors.New("a pack is damaged"))
	case r.GetPoint() == "large" && !r.GetFollowOnly():
		f.calls <- "check"
		return cmp.Or(out.Send(&wherryv1.RestoreApplicationResponse{TotalBytes: 1e9}), apierr.Unavailable("lost"))
	case r.GetFollowOnly():
		f.calls <- "follow"
		return nil
	}
	f.calls <- "restore:" + r.GetEtag()
	if err := out.Send(&wherryv1.RestoreApplicationResponse{Plan: &wherryv1.RestorePlan{}}); err != nil {
		return err
	}
	return apierr.Unavailable("lost")
}

func (f fakeRestores) wantCalls(t *testing.T, want string) {
	t.Helper()
	var calls []string
	for len(f.calls) > 0 {
		calls = append(calls, <-f.calls)
	}
	if got := strings.Join(calls, " "); got != want {
		t.Errorf("got the calls %q, want %q", got, want)
	}
}

func TestRestoreDialogue(t *testing.T) {
	for _, tt := range []struct {
		name  string
		flags restoring
		// answer is typed at a terminal, unless it is empty.
		answer              string
		calls, printed, err string
	}{
		{name: "a choice without a terminal", flags: restoring{as: "old"},
			err: "# 1h old\n  wherry -n shop restore pvc/data --as old --to first   # 3h old"},
		{name: "--yes chooses nothing", flags: restoring{yes: true}, answer: "1", err: "name the point"},
		{name: "a wrong answer", answer: "y", err: "name the point"},
		{name: "a name", flags: restoring{dryRun: true}, answer: "empty", calls: "plan:empty"},
		{name: "a number", flags: restoring{dryRun: true}, answer: "2", calls: "plan:first"},
		{name: "not confirmed", flags: restoring{to: "first"}, calls: "plan:first", printed: "go to the trash", err: "--yes"},
		{name: "a confirmed dry run", flags: restoring{to: "first", dryRun: true, yes: true}, calls: "plan:first"},
		{name: "a second call only follows", flags: restoring{to: "first", yes: true}, calls: "plan:first restore:seen follow",
			printed: "--to before-restore` undoes it"},
		{name: "an interrupted check is not followed", flags: restoring{to: "large", yes: true}, calls: "plan:large check", err: "lost"},
		{name: "a running restore needs no answer", flags: restoring{to: "running"}, calls: "plan:running follow", printed: "is running"},
		{name: "a failure", flags: restoring{to: "damaged", yes: true}, calls: "plan:damaged", err: "a pack is damaged"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			server := fakeRestores{calls: make(chan string, 10)}
			r := tt.flags
			r.console = newConsole(genericiooptions.IOStreams{Out: &out, ErrOut: &out})
			r.client = server.serve(t)
			if tt.answer != "" {
				r.ask = func(context.Context, string) (string, error) { return tt.answer, nil }
			}
			wantError(t, r.run(t.Context(), "shop", []string{"pvc/data"}), tt.err)
			wantPrinted(t, &out, tt.printed)
			server.wantCalls(t, tt.calls)
		})
	}
}

func TestRestoreWithFiles(t *testing.T) {
	for _, tt := range []struct {
		name, namespace string
		flags           restoring
		needed          bool
		calls, err      string
	}{
		{name: "only files are missing", namespace: "complete", needed: true, calls: "files"},
		{name: "nothing is missing", namespace: "complete", calls: "files", err: "nothing is missing"},
		{name: "files hide no doubt about the data", needed: true, calls: "files", err: "name the point"},
		{name: "the point's files", flags: restoring{to: "running"}, calls: "plan:running follow files"},
		{name: "only data", flags: restoring{to: "running", dataOnly: true}, calls: "plan:running follow"},
		{name: "a dry run", flags: restoring{to: "first", dryRun: true}, calls: "plan:first"},
		{name: "a failure", flags: restoring{to: "damaged", yes: true}, calls: "plan:damaged", err: "damaged"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			server := fakeRestores{calls: make(chan string, 10)}
			r := tt.flags
			r.console = newConsole(genericiooptions.NewTestIOStreamsDiscard())
			r.client = server.serve(t)
			wantError(t, r.runWithFiles(t.Context(), tt.namespace, nil, func() (bool, error) {
				server.calls <- "files"
				return tt.needed, nil
			}), tt.err)
			server.wantCalls(t, tt.calls)
		})
	}
}

func TestRestoreDirectoryElsewhere(t *testing.T) {
	args := []string{"n1:/srv/a"}
	if got, err := (&restoring{as: "/srv/b/"}).request("shop", args, time.Time{}); err != nil || got.GetTargetPath() != "/srv/b" {
		t.Errorf("--as /srv/b/: got %v, %v; want that path", got, err)
	}
	for _, as := range []string{"old", "n2:/srv/b"} {
		_, err := (&restoring{as: as}).request("shop", args, time.Time{})
		wantError(t, err, "write /PATH or ./PATH")
	}
}

func TestRestoreToPointOrTime(t *testing.T) {
	now := time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)
	for _, point := range []string{"0123abcd", "1234567d", "20300102", "last-backup", "pvc-a@n1"} {
		if got, err := (&restoring{to: point}).request("shop", nil, now); err != nil || got.GetPoint() != point {
			t.Errorf("--to %s: got %v, %v; want that point", point, got, err)
		}
	}
	got, err := (&restoring{to: "36h"}).request("shop", nil, now)
	if want := now.Add(-36 * time.Hour); err != nil || !got.GetLatestTime().AsTime().Equal(want) {
		t.Errorf("--to 36h: got %v, %v; want %v", got, err, want)
	}
}

func TestTimeLeft(t *testing.T) {
	var rate byteRate
	for _, tt := range []struct {
		second, megabytes int64
		want              string
	}{
		{0, 0, "0 of 100 MB"},
		{60, 10, "10 of 100 MB"}, // the wait for the first bytes does not count
		{61, 11, "11 of 100 MB"},
		{70, 20, "20 of 100 MB, about 80s left"},
		{80, 5, "5 of 100 MB"}, // the transfer has begun again
		{90, 5, "5 of 100 MB"},
		{99, 100, "100 of 100 MB, verifying"},
	} {
		if got := rate.describe(tt.megabytes*1e6, 100e6, time.Unix(tt.second, 0)); got != tt.want {
			t.Errorf("second %d: got %q, want %q", tt.second, got, tt.want)
		}
	}
}

func TestHintsStayInCompose(t *testing.T) {
	for command, named := range map[string]bool{"wherry compose -p a_b": false, "wherry compose -p a_b -n a-b": true} {
		r := &restoring{project: termsOf(deploy.Config{Name: "a_b", Namespace: "a-b", Named: named})}
		if got, want := r.commandLine("a-b", nil), command+" restore"; got != want {
			t.Errorf("got the command %q, want %q", got, want)
		}
		const others = ", `wherry -n a-b volume list`, `wherry -n c history`"
		if got, want := r.word("`wherry -n a-b history`"+others), "`"+command+" history`"+others; got != want {
			t.Errorf("got the message %q, want %q", got, want)
		}
	}
}
