package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

func TestUndoWithData(t *testing.T) {
	const path = "/apis/apps/v1/namespaces/default/deployments/web"
	recorded := func(r rollback.Record) *appsv1.Deployment {
		annotations := map[string]string{rollback.RecordAnnotation: r.String()}
		return &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: annotations}}
	}
	update := func(phase rollback.Phase, problem string) *rollback.Update {
		return &rollback.Update{ID: "a1", From: "web-1", To: "web-2", Phase: phase, Problem: problem, Started: []int{0},
			Volumes: []rollback.Volume{{Claim: "data", Snapshot: "s", Content: "c", Taken: time.Now().Add(-30*time.Hour - time.Minute)}}}
	}
	updated := rollback.Record{Data: true, Current: "web-2", Last: update(rollback.Running, "")}
	refused := updated
	refused.Refusal = "pod job uses claim data"
	moved := apierr.FailedPrecondition(errors.New("claim data has moved"))
	readOnly := apierr.Forbidden("deployments.apps", "web", errors.New("the user may only read"))
	tests := []struct {
		name          string
		before, after rollback.Record
		dryRun        bool
		answer        error
		// check is the API's answer to the dry run of the request.
		check     error
		requested bool
		want      string
	}{
		{name: "confirmed", before: updated, after: rollback.Record{Data: true, Current: "web-1"}, requested: true,
			want: "written in the last 30h.\n  Its present data go to the trash for seven days, as data-replaced.\ndeployment/web rolled back"},
		{name: "declined", before: updated, answer: errors.New("not confirmed"), want: "not confirmed"},
		{name: "dry run", before: updated, dryRun: true, want: "returns to revision web-1"},
		{name: "refused", before: updated, after: refused, requested: true, want: "nothing was rolled back: pod job uses claim data"},
		{name: "the data cannot return", before: updated, check: moved, want: "claim data has moved"},
		{name: "dry run of what cannot work", before: updated, dryRun: true, check: moved, want: "claim data has moved"},
		{name: "dry run by a reader", before: updated, dryRun: true, check: readOnly, want: "returns to revision web-1"},
		{name: "stuck", before: updated, requested: true, want: "its pods are stopped: no space",
			after: rollback.Record{Data: true, Current: "web-1", Update: update(rollback.Reverting, "no space")}},
		{name: "no annotation", want: "lacks the annotation"},
		{name: "no snapshots", before: rollback.Record{Data: true}, want: "has no snapshots"},
		{name: "not started", before: rollback.Record{Data: true, Update: &rollback.Update{}}, want: "the data are unchanged"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			claim, _ := boundClaim()
			v, api, printed := fakeVolumes(t, answers{path: recorded(tt.before), claimPath: claim})
			if tt.check != nil {
				api.answers["PATCH "+path] = tt.check
			}
			u := &dataUndo{volumes: v, name: "web", wait: true, dryRun: tt.dryRun, confirm: func(context.Context, string) error {
				api.mu.Lock()
				defer api.mu.Unlock()
				api.answers[path] = recorded(tt.after)
				return tt.answer
			}}
			if err := u.run(t.Context()); err != nil {
				printed.WriteString(err.Error())
			}
			if !strings.Contains(printed.String(), tt.want) {
				t.Errorf("printed\n%s\nwant %q", printed, tt.want)
			}
			if errors.Is(tt.check, moved) && strings.Contains(printed.String(), "returns to") {
				t.Errorf("printed a plan that cannot work:\n%s", printed)
			}
			api.mu.Lock()
			defer api.mu.Unlock()
			if got := strings.Join(api.patches, ""); strings.Contains(got, `"revert:a1"`) != tt.requested {
				t.Errorf("the patches are %q, want a request: %v", got, tt.requested)
			}
		})
	}
}

func TestUndoWithDataArguments(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for _, tt := range []struct{ line, want string }{
		{"sts/db", ""},
		{"deployments.apps db", ""},
		{"daemonset/db", "needs one workload"},
		{"deploy/db deploy/web", "needs one workload"},
		{"deploy", "needs one workload"},
		{"deploy/db --to-revision=2", "remove --to-revision"},
	} {
		cmd, _, _ := New("", genericiooptions.NewTestIOStreamsDiscard(), []string{"wherry"}).Find([]string{"rollout", "undo"})
		if err := cmd.ParseFlags(strings.Fields("--with-data " + tt.line)); err != nil {
			t.Fatal(err)
		}
		u := &dataUndo{}
		err := u.readFlags(cmd, cmd.Flags().Args())
		if tt.want == "" && (err != nil || u.name != "db") || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: the name is %q and the error %v, want %q", tt.line, u.name, err, tt.want)
		}
	}
}
