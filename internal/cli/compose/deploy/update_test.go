package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/projects"
)

// fakeHistory makes a point if the Deployment db, live or remembered, gets other images.
type fakeHistory struct {
	wherryv1.HistoryClient
	w *fixture
}

func (fakeHistory) RememberProject(
	context.Context, *wherryv1.RememberProjectRequest, ...grpc.CallOption,
) (*wherryv1.RememberProjectResponse, error) {
	return &wherryv1.RememberProjectResponse{}, nil
}

func (h fakeHistory) CreateUpdatePoint(
	_ context.Context, r *wherryv1.CreateUpdatePointRequest, _ ...grpc.CallOption,
) (*wherryv1.CreateUpdatePointResponse, error) {
	w := h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.GetVersions()["db"] == "" || w.objects["deployments/shop/db"] == nil && !w.remembered {
		return &wherryv1.CreateUpdatePointResponse{}, nil
	}
	resp := &wherryv1.CreateUpdatePointResponse{UpdatedWorkloads: []string{"db"}, StoppedWorkloads: []string{"db"}, Data: []string{"data"}}
	resp.StoppedWorkloads = append(resp.StoppedWorkloads, "cron")
	if r.GetValidateOnly() {
		return resp, nil
	}
	if pods := w.pathsLocked("pods/shop/db-"); len(pods) > 0 {
		w.t.Errorf("the point is made while %q runs", pods)
	}
	if errors.Is(w.pointErr, errDiesAtPoint) {
		w.left = 0
	}
	w.points++
	resp.Point = fmt.Sprint("P", w.points)
	w.log = append(w.log, "point")
	return resp, w.pointErr
}

// errDiesAtPoint as pointErr lets the command write nothing more.
var errDiesAtPoint = errors.New("killed")

const checkedDatabase = `
services: {db: {image: app, restart: always, volumes: [data:/data], healthcheck: {test: [CMD, check]}}}
volumes: {data: {}}`

func (w *fixture) liveDatabase() *workload {
	live, err := parseWorkload(w.objects["deployments/shop/db"])
	w.must(err)
	return live
}

func TestPointPrecedesAnotherImage(t *testing.T) {
	w := newFixture(t)
	w.up(checkedDatabase, UpOptions{})
	w.up(checkedDatabase, UpOptions{ForceRecreate: true})
	w.ids["app"] = "2"
	w.up(checkedDatabase, UpOptions{DryRun: true})
	w.printed("Restore point (data)  Would be created")
	w.inSequence(w.up(checkedDatabase, UpOptions{}), "point", "update deployments/shop/db", "healthy db")
	w.printed("Restore point P1 (data)  Created")
	w.ids["app"] = "3"
	if log := w.up(checkedDatabase, UpOptions{NoRestorePoint: true}); slices.Contains(log, "point") {
		t.Errorf("with --no-restore-point, the log is %q", log)
	}
}

func TestOldVersionRunsIfNoPointCanBeMade(t *testing.T) {
	w := newFixture(t)
	w.up(checkedDatabase, UpOptions{})
	w.ids["app"] = "2"
	w.pointErr = errors.New("no room")
	err := w.tryUp(checkedDatabase, UpOptions{})
	w.takeLog()
	w.refused(err, "nothing was updated", "no room", "--no-restore-point")
	if live := w.liveDatabase(); live.stopped || projects.VersionOf(&live.template) != "app=1" {
		t.Errorf("db has %s, and is stopped: %v", projects.VersionOf(&live.template), live.stopped)
	}
}

func TestFailedUpdateShowsTheLogAndTheWayBack(t *testing.T) {
	w := newFixture(t)
	w.up(checkedDatabase, UpOptions{})
	w.exits["db"] = 3
	for _, step := range []struct{ id, want string }{
		{"2", "the update, run:\n  wherry compose -p shop restore --to P1"},
		{"2", "the update, run:\n  wherry compose -p shop restore --to P1"},
		{"3", "that update, run:\n  wherry compose -p shop restore --to P1"},
	} {
		w.ids["app"] = step.id
		err := w.tryUp(checkedDatabase, UpOptions{})
		w.takeLog()
		w.refused(err, "shop-db-1 keeps exiting (3)", "output of db", step.want)
	}
}

func TestUpKeepsAnAutomaticUpdate(t *testing.T) {
	const updated = "app:latest@sha256:2"
	following := strings.Replace(checkedDatabase, "restart:", "labels: {wherry.dev/auto-update: digest}, restart:", 1)
	w := newFixture(t)
	w.refused(w.tryUp(strings.Replace(following, "digest", "patch", 1), UpOptions{}), `must be "digest"`)
	w.refused(w.tryUp(strings.Replace(following, "always", "on-failure", 1), UpOptions{}), "restart: unless-stopped")
	w.up(following, UpOptions{})
	text, err := w.liveDatabase().MarshalJSON()
	w.must(err)
	w.put(strings.Replace(string(text), `"image":"app"`, `"image":"`+updated+`"`, 1))
	check := func(step, image string, follows bool) {
		t.Helper()
		live := w.liveDatabase()
		if got := live.template.Spec.Containers[0].Image; got != image || autoupdate.Requested(live) != follows {
			t.Errorf("%s: db has %s and %v, want %s and automatic updates: %v", step, got, live.GetAnnotations(), image, follows)
		}
	}
	if log := w.up(following, UpOptions{}); len(log) > 0 {
		t.Errorf("the same file has caused %q", log)
	}
	check("the same file", updated, true)
	w.up(checkedDatabase, UpOptions{})
	check("without the label", updated, false)
	w.up(checkedDatabase, UpOptions{Pull: "always"})
	check("after a pull", "app", false)
}

func TestRunOfAnotherImageGetsAPoint(t *testing.T) {
	w := newFixture(t)
	w.up(checkedDatabase, UpOptions{})
	for want, id := range []string{"1", "2"} {
		w.ids["app"] = id
		pl, _, err := w.project().planRun(t.Context(), w.load(checkedDatabase), RunOptions{Service: "db"})
		w.must(err)
		w.must(pl.rollout.carryOut(t.Context()))
		if stopped := w.liveDatabase().stopped; w.points != want || stopped {
			t.Errorf("image %s: got %d points, want %d; db is stopped: %v", id, w.points, want, stopped)
		}
	}
	w.exits["db"] = 3
	err := w.tryUp(checkedDatabase, UpOptions{})
	w.takeLog()
	w.refused(err, "that update, run:\n  wherry compose -p shop restore --to P1")
}

func TestRepeatedUpStartsWhatWasStoppedForThePoint(t *testing.T) {
	file := strings.Replace(checkedDatabase, "{db:", "{cron: {image: app, restart: always}, db:", 1)
	for _, skips := range []bool{false, true} {
		w := newFixture(t)
		check := func(want bool) {
			t.Helper()
			cron, err := parseWorkload(w.objects["deployments/shop/cron"])
			w.must(err)
			if cron.stopped != want {
				t.Errorf("--no-restore-point=%v: cron is stopped: %v, want %v", skips, cron.stopped, want)
			}
		}
		w.up(file, UpOptions{})
		w.ids["app"] = "2"
		w.pointErr = errDiesAtPoint
		if w.tryUp(file, UpOptions{Services: []string{"db"}}) == nil {
			t.Fatal("the killed command has succeeded")
		}
		check(true)
		w.pointErr = nil
		w.left = -1
		w.up(file, UpOptions{Services: []string{"db"}, NoRestorePoint: skips})
		check(false)
	}
}

func TestRenamedServiceGetsAPoint(t *testing.T) {
	for _, afterDown := range []bool{false, true} {
		w := newFixture(t)
		w.up(checkedDatabase, UpOptions{})
		if afterDown {
			w.must(w.project().Down(t.Context(), DownOptions{}))
			w.remembered = true
		}
		w.ids["app"] = "2"
		w.exits["sql"] = 3
		err := w.tryUp(strings.Replace(checkedDatabase, "{db:", "{sql:", 1), UpOptions{RemoveOrphans: !afterDown})
		w.inSequence(w.takeLog(), "point", "create deployments/shop/sql")
		w.refused(err, "wherry compose -p shop down sql && wherry compose -p shop restore --to P1")
	}
}
