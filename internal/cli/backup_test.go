package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// fakeCatalog is a Backups service that notes the requested tasks. The series broken fails.
type fakeCatalog struct {
	wherryv1.BackupsClient
	requests []string
}

func (*fakeCatalog) ListBackups(
	context.Context, *wherryv1.ListBackupsRequest, ...grpc.CallOption,
) (*wherryv1.ListBackupsResponse, error) {
	generations := func(id, date string) []*wherryv1.BackupGeneration {
		return []*wherryv1.BackupGeneration{{Id: id, CreateTime: stamp(date + "T12:00:00Z"), SizeBytes: 1 << 20, Consistent: true}}
	}
	return &wherryv1.ListBackupsResponse{Address: "n1:/mnt", Series: []*wherryv1.BackupSeries{
		{Name: stateSeries, Current: true},
		{
			Name: "data_2", Namespace: "shop", Claim: "data", Current: true,
			Generations: generations("new", "2030-02-02"),
		},
		{Name: "data_1", Namespace: "shop", Claim: "data", Generations: generations("old", "2030-01-02")},
		{Name: "fresh_1", Namespace: "shop", Claim: "fresh", Current: true},
		{Name: "cache_1", Namespace: "shop", Claim: "cache", Current: true, OptedOut: true},
		{Name: "gone_1", Namespace: "shop", Claim: "gone", Generations: generations("last", "2030-01-02")},
		{Name: "mail_1", Namespace: "mail", Claim: "data", Generations: generations("last", "2030-01-02")},
		{
			Name: "broken", Namespace: "mail", Claim: "spool", Current: true,
			Problems: []string{"it has failed"},
		},
		{Name: "dir_2", Namespace: "wiki", Directory: "n1:/srv/wiki", Current: true},
		{Name: "dir_1", Namespace: "wiki", Directory: "n2:/srv/wiki"},
	}, OmittedPaths: []*wherryv1.OmittedPath{{Namespace: "mail", Path: "/srv/mail"}, {Namespace: "other", Path: "/srv/other"}}}, nil
}

func (c *fakeCatalog) RunBackups(
	_ context.Context, r *wherryv1.RunBackupsRequest, _ ...grpc.CallOption,
) (wherryv1.Backups_RunBackupsClient, error) {
	if len(r.GetSeries()) > 0 {
		task := strings.ToLower(strings.TrimPrefix(r.GetTask().String(), "BACKUP_TASK_"))
		c.requests = append(c.requests, task+" "+strings.Join(r.GetSeries(), " "))
	}
	return &fakeResults{left: r.GetSeries()}, nil
}

type fakeResults struct {
	grpc.ClientStream
	left []string
}

func (r *fakeResults) Recv() (*wherryv1.RunBackupsResponse, error) {
	if len(r.left) == 0 {
		return nil, io.EOF
	}
	result := &wherryv1.RunBackupsResponse{Subject: r.left[0], Note: "done"}
	if r.left[0] == "broken" {
		result.Error = "no space"
	}
	r.left = r.left[1:]
	return result, nil
}

// backupsIn returns the commands with the flag -n. Without it, the kubeconfig's namespace is shop.
func backupsIn(namespace string, c *fakeCatalog, out io.Writer) *backups {
	s := &session{
		console: newConsole(genericiooptions.IOStreams{Out: out, ErrOut: out}),
		flags:   &genericclioptions.ConfigFlags{Namespace: &namespace},
	}
	b := &backups{session: s, client: c, namespace: "shop"}
	if namespace != "" {
		b.namespace = namespace
	}
	return b
}

func TestBackupTasks(t *testing.T) {
	type action func(context.Context, *backups) error
	now := func(anew bool, args ...string) action {
		return func(ctx context.Context, b *backups) error { return b.backUp(ctx, args, anew) }
	}
	drill := func(args ...string) action {
		return func(ctx context.Context, b *backups) error { return b.runOnSelected(ctx, taskDrill, args) }
	}
	forget := func(name string) action {
		return func(ctx context.Context, b *backups) error { return b.remove(ctx, name) }
	}
	for _, c := range []struct {
		name, namespace   string
		action            action
		requests, failure string
	}{
		{
			name: "everything, and the state although a claim fails", action: now(false),
			requests: "backup data_2 fresh_1 broken dir_2; backup cluster", failure: "broken: no space",
		},
		{name: "a namespace, with its objects", namespace: "shop", action: now(false), requests: "backup data_2 fresh_1; backup cluster"},
		{name: "an empty namespace", namespace: "other", action: now(false), failure: "has no claim with"},
		{name: "a claim that has opted out", action: now(false, "cache"), requests: "backup cache_1"},
		{name: "only the state", action: now(false, "cluster"), requests: "backup cluster"},
		{name: "a deleted claim", action: now(false, "gone"), failure: "were deleted"},
		{name: "a typo", action: now(false, "data", "dta"), failure: "has no claim dta with"},
		{name: "a new series", action: now(true, "data"), requests: "close data_2; backup data_2"},
		{name: "new series for all", action: now(true), failure: "needs the name of a claim"},
		{name: "drill what has backups", namespace: "shop", action: drill(), requests: "drill data_2"},
		{name: "drill an ended series", action: drill("data_1"), requests: "drill data_1"},
		{name: "forget only the former volume", action: forget("data"), requests: "forget data_1"},
		{
			name: "forget only in the namespace", namespace: "mail", action: forget("data"),
			requests: "forget mail_1",
		},
		{
			name: "forget an existing claim", action: forget("fresh"),
			failure: "`wherry backup forget fresh_1`",
		},
		{name: "a directory of any namespace", action: now(false, "/srv/wiki/"), requests: "backup dir_2"},
		{name: "an omitted directory", action: now(false, "/srv/mail"), failure: "--backup PATH"},
		{name: "forget a path of two nodes", action: forget("/srv/wiki"), failure: "several nodes"},
		{name: "forget a former directory", action: forget("n2:/srv/wiki"), requests: "forget dir_1"},
		{name: "forget an existing directory", action: forget("n1:/srv/wiki"), failure: "directory n1:/srv/wiki exists"},
		{name: "forget a series by its name", action: forget("data_2"), requests: "forget data_2"},
		{name: "forget a claim of another namespace", action: forget("spool"), failure: "has no claim spool"},
	} {
		catalog := &fakeCatalog{}
		err := c.action(t.Context(), backupsIn(c.namespace, catalog, io.Discard))
		if got := strings.Join(catalog.requests, "; "); got != c.requests {
			t.Errorf("%s: requested %q, want %q", c.name, got, c.requests)
		}
		if (err != nil) != (c.failure != "") || !strings.Contains(fmt.Sprint(err), c.failure) {
			t.Errorf("%s: got the error %v, want %q", c.name, err, c.failure)
		}
	}
}

func TestBackupList(t *testing.T) {
	for _, c := range []struct {
		name, namespace string
		args            []string
		want            []string
	}{
		{name: "series", namespace: "mail", want: []string{
			"NAMESPACE DATA GENERATIONS BACKUP DRILL STATUS",
			"mail data 1 never never ended; stays until `wherry backup forget`",
			"mail spool 0 never never needs attention",
			"",
			"Repository: n1:/mnt",
			"No backup has the files that a container keeps outside its volumes.",
			"Warning: it has failed",
			"Warning: /srv/mail, to which namespace mail writes, is not backed up",
			"To back up a directory, " + addDirectory + ".",
		}},
		{name: "directories", namespace: "wiki", want: []string{
			"NAMESPACE DATA GENERATIONS BACKUP DRILL STATUS",
			"wiki n1:/srv/wiki 0 never never no schedule",
			"wiki n2:/srv/wiki 0 never never ended; stays until `wherry backup forget`",
			"",
			"Repository: n1:/mnt",
			"No backup has the files that a container keeps outside its volumes.",
		}},
	} {
		var out strings.Builder
		b := backupsIn(c.namespace, &fakeCatalog{}, &out)
		if err := b.printList(t.Context(), c.args); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		var got []string
		for line := range strings.Lines(out.String()) {
			got = append(got, strings.Join(strings.Fields(line), " "))
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}

func TestBackupListLeavesClaimsToHistory(t *testing.T) {
	var out strings.Builder
	err := backupsIn("shop", &fakeCatalog{}, &out).printList(t.Context(), []string{"data"})
	if want := "`wherry -n shop history pvc/data`"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("backup list data: %v, want an error with %s", err, want)
	}
}

func TestBackupNowNamesOmittedPaths(t *testing.T) {
	for _, c := range []struct {
		name, namespace string
		args            []string
		want            int
	}{
		{"everything", "", nil, 2},
		{"a namespace", "mail", nil, 1},
		{"a namespace without series", "other", nil, 1},
		{"a claim beside a path", "mail", []string{"spool"}, 1},
		{"a claim of another namespace", "", []string{"data"}, 0},
	} {
		var out strings.Builder
		_ = backupsIn(c.namespace, &fakeCatalog{}, &out).backUp(t.Context(), c.args, false) // also after a failure
		if got := strings.Count(out.String(), "is not backed up"); got != c.want {
			t.Errorf("%s: got %d warnings, want %d:\n%s", c.name, got, c.want, &out)
		}
	}
}

func TestSeriesStatus(t *testing.T) {
	const (
		past   = "2030-01-01T03:00:00Z"
		future = "2030-01-02T03:00:00Z"
	)
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name, next string
		problems   []string
		want       string
	}{
		{"scheduled", future, nil, "next at " + localTime(stamp(future))},
		{"a retry is running", past, []string{"failed"}, "running, or waiting for its turn"},
		{"a problem", future, []string{"failed"}, "needs attention"},
		{"not scheduled", "", nil, "no schedule"},
	} {
		s := &wherryv1.BackupSeries{Current: true, NextBackupTime: stamp(c.next), Problems: c.problems}
		if got := seriesStatus(s, now); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
