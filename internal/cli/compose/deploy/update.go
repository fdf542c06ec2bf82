package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// cameUp is the condition of an updated service.
	cameUp = "came_up"
	// An updated service has failed if it exits after so many restarts and so many times Config.SteadyTime. Many crash at first,
	// while their database starts.
	maxRestarts = 2
	// pointLimit limits a call for a restore point, beyond the server's own limits.
	pointLimit = 7 * time.Hour
)

// unconfirmed is an update whose services have not come up yet.
type unconfirmed struct {
	Point string    `json:"point"`
	Time  time.Time `json:"time"`
	// Versions has the new images of each updated workload, as in projects.VersionOf.
	Versions map[string]string `json:"versions"`
	// Earlier is the point before the first of several updates of which none has come up, or "".
	Earlier string `json:"earlier,omitempty"`
	// ByRun means that Run has made the point. The new version may have changed the data, although no workload has it.
	ByRun bool `json:"byRun,omitempty"`
	// Renamed has the updated services that the point has under other names. They must go before it returns.
	Renamed []string `json:"renamed,omitempty"`
}

// covers reports whether a workload has the images of the update, which may be nil.
func (u *unconfirmed) covers(w *workload) bool {
	return u != nil && u.Versions[w.GetName()] == projects.VersionOf(&w.template)
}

// firstPoint returns the point of the last version that has come up. u may be nil.
func (u *unconfirmed) firstPoint() string {
	if u == nil {
		return ""
	}
	return cmp.Or(u.Earlier, u.Point)
}

// updatePlan is the part of a plan that protects the data of the services that get other images.
type updatePlan struct {
	*request
	changes *objectPlan

	// versions has the images of the workloads that are new, or get other images. point is the server's plan for them, or nil.
	versions map[string]string
	point    *wherryv1.CreateUpdatePointResponse
	// renamed has the workloads that versions and point name by their former names.
	renamed map[string]*workload
}

// decide asks the server whether the update needs a restore point. It changes nothing.
func (p *updatePlan) decide(ctx context.Context) (err error) {
	if p.options.NoRestorePoint || !p.isUnderWay(p.record.Update) {
		p.record.Update = nil
	}
	templates, err := p.changes.newTemplates()
	if err != nil {
		return err
	}
	p.versions = map[string]string{}
	p.renamed = map[string]*workload{}
	for _, w := range slices.Concat(p.changes.wanted, templates) { // the latter for a one-off pod
		version := projects.VersionOf(&w.template)
		formerNames := p.changes.formerNames(w)
		for _, name := range formerNames {
			p.renamed[name] = w
			p.versions[name] = version
		}
		if len(formerNames) > 0 {
			continue
		}
		if live := p.changes.predecessor(w); live == nil || projects.VersionOf(&live.template) != version {
			p.versions[w.GetName()] = version
		}
	}
	if p.options.NoRestorePoint || len(p.versions) == 0 || len(p.record.Mounts) == 0 {
		return nil
	}
	if p.point, err = p.call(ctx, true); err != nil {
		return Refusals{noPoint(err)}
	}
	for _, warning := range p.point.GetWarnings() {
		p.out.warn("%s", oneLine(warning))
	}
	return nil
}

// isUnderWay reports whether an update, which may be nil, has neither expired nor been undone. A removed service may have had it.
func (p *updatePlan) isUnderWay(u *unconfirmed) bool {
	if u == nil || time.Since(u.Time) > claims.KeepDeleted {
		return false
	}
	live := filter.Slice(p.workloads, func(w *workload) bool { return u.Versions[w.GetName()] != "" })
	return u.ByRun || len(live) < len(u.Versions) || slices.ContainsFunc(live, u.covers)
}

func noPoint(why error) string {
	return "no restore point can be made before the update: " + oneLine(report.InComposeTerms(why.Error())) +
		"; remove the cause, or update without a way back by --no-restore-point"
}

func (p *updatePlan) call(ctx context.Context, validateOnly bool) (*wherryv1.CreateUpdatePointResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, pointLimit)
	defer cancel()
	defer p.Progress("making a restore point, which --no-restore-point skips").Done()
	return p.History.CreateUpdatePoint(ctx, &wherryv1.CreateUpdatePointRequest{
		Namespace:    p.Namespace,
		Versions:     p.versions,
		KeepPoint:    p.record.Update.firstPoint(),
		ValidateOnly: validateOnly,
	})
}

// makePoint stops the services that the server has named, and has the point made. Afterwards only the services that Up is going to
// start or remove are still stopped. After a failure, all run again.
func (p *updatePlan) makePoint(ctx context.Context) error {
	stops := filter.Slice(p.workloads, func(w *workload) bool {
		return slices.Contains(p.point.GetStoppedWorkloads(), w.GetName()) && !w.stopped && !w.ended()
	})
	// If this command is killed, its repetition starts the selected services anyway. It finds the others by their mark.
	abandoned := filter.Slice(p.changes.retained, (*workload).awaitsRestart)
	stops = append(stops, abandoned...)
	for _, w := range stops {
		w.restarts = slices.Contains(p.changes.retained, w)
	}
	if len(p.point.GetData()) == 0 {
		return p.resume(ctx, abandoned)
	}
	err := p.runner.stopAll(ctx, stops, p.options.Grace)
	if err == nil {
		p.point, err = p.call(ctx, false)
	}
	if err != nil {
		return errors.Join(errors.New("nothing was updated: "+noPoint(err)), p.resume(ctx, stops))
	}
	if id := p.point.GetPoint(); id != "" {
		p.out.printf(" Restore point %s (%s)  Created", id, oneLine(strings.Join(p.point.GetData(), ", ")))
		p.noteUpdate(id)
	}
	return p.resume(ctx, filter.Slice(stops, func(live *workload) bool {
		next := p.changes.successor(live)
		if next == nil {
			return !slices.Contains(p.changes.obsolete, live)
		}
		return p.options.NoStart && !p.changes.replacesPods(next)
	}))
}

func (p *updatePlan) noteUpdate(point string) {
	next := &unconfirmed{Point: point, Time: time.Now(), Versions: map[string]string{}, Earlier: p.record.Update.firstPoint()}
	next.ByRun = p.oneOff != ""
	if former := p.record.Update; former != nil {
		maps.Copy(next.Versions, former.Versions)
		next.Renamed = former.Renamed
	}
	for _, name := range p.point.GetUpdatedWorkloads() {
		version := p.versions[name]
		if w := p.renamed[name]; w != nil {
			name = w.GetName()
			next.Renamed = unique(append(next.Renamed, w.Services[0].Name))
		}
		next.Versions[name] = version
	}
	p.record.Update = next
}

// resume starts stopped workloads again, also after an interrupt.
func (p *updatePlan) resume(ctx context.Context, all []*workload) (failed error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopMargin)
	defer cancel()
	for _, w := range filter.Slice(all, func(w *workload) bool { return w.stopped }) {
		if err := p.runner.resume(ctx, w, p.options.Grace); err != nil {
			failed = errors.Join(failed, fmt.Errorf("service %s is stopped, so run `wherry compose start`: %w", w.Services[0].Name, err))
			continue
		}
		w.stopped = false
		p.out.report(w, "Started")
	}
	return failed
}

// awaited returns the selected workloads whose update has not come up yet.
func (p *updatePlan) awaited() []*workload {
	return filter.Slice(p.changes.wanted, p.record.Update.covers)
}

// confirm waits until the updated services have come up, and records that.
func (p *updatePlan) confirm(ctx context.Context, s *starter) error {
	awaited := p.awaited()
	if len(awaited) == 0 || p.options.ExpectsExit {
		return nil
	}
	g, waiting := errgroup.WithContext(ctx)
	for _, w := range awaited {
		for _, service := range w.Services {
			g.Go(func() error { return s.awaitOnce(waiting, w, service, cameUp) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if p.oneOff == "" && !slices.ContainsFunc(p.changes.retained, p.record.Update.covers) {
		p.record.Update = nil
	}
	return p.store.save(ctx, p.state)
}

// meets is instance.meets, and also knows the condition cameUp: healthy or, without a health check, running steadily.
func (s *starter) meets(c instance, condition string, waited time.Duration) (bool, error) {
	if condition != cameUp {
		return c.meets(condition, waited)
	}
	if err := c.startFailure(waited); err != nil {
		return false, err
	}
	if exit := c.exit(); exit != nil && !c.isOver() {
		if c.obstacle() != "" {
			return false, c.restartFailure(waited)
		}
		loops := c.status.RestartCount >= maxRestarts && waited >= maxRestarts*s.SteadyTime
		if loops || waited > startLimit {
			return false, fmt.Errorf("keeps exiting (%d)", exit.ExitCode)
		}
		return false, nil
	}
	if c.status.State.Running == nil && !c.isOver() {
		return false, nil
	}
	first, _ := s.runs.LoadOrStore(fmt.Sprint(c.pod.UID, c.Container, c.status.RestartCount), time.Now())
	ran := time.Since(first.(time.Time))
	ok, err := c.meets(readyOrCompleted, ran)
	isSteady := c.Unhealthy > 0 || c.isOver() || ran >= s.SteadyTime
	return ok && isSteady, err
}

// withLogs adds the logs of the updated services to the error of a time limit.
func (p *updatePlan) withLogs(ctx context.Context, cause error) error {
	if len(p.awaited()) == 0 || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return cause
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	now, err := p.store.readWorkloads(ctx)
	if err != nil {
		return errors.Join(cause, err)
	}
	for _, w := range p.awaited() {
		for _, service := range w.Services {
			for _, c := range instances(w, service, now.pods) {
				cause = fmt.Errorf("%w\ncontainer %s was updated%s", cause, p.scope.containerName(service, c.index), p.logs.tail(ctx, c))
			}
		}
	}
	return cause
}

// withWayBack adds the command that undoes the update to the error of a start.
func (p *updatePlan) withWayBack(err error) error {
	if len(p.awaited()) == 0 {
		return err
	}
	u := p.record.Update
	down := ""
	for _, w := range p.awaited() { // the names come from the file, because an editor of the namespace can write the record
		if w.has(u.Renamed...) {
			down += p.scope.command + " down " + translate.ShellLine(w.Services[0].Name) + " && "
		}
	}
	command := func(point string) string {
		return oneLine(down + p.scope.command + " restore --to " + translate.ShellLine(point))
	}
	text := "To return to the images and data from before the update, run:\n  " + command(u.Point)
	if u.Earlier != "" {
		text += "\nAn earlier update had not come up either. To return to the time before that update, run:\n  " + command(u.Earlier)
	}
	return fmt.Errorf("the update has not come up: %w\n%s", err, text)
}

// remember lets the next Up make a restore point although Down removes the services. Down must also work on a full disk.
func (p *Project) remember(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := p.History.RememberProject(ctx, &wherryv1.RememberProjectRequest{Namespace: p.Namespace}); err != nil {
		p.out.warn("the next `up` may make no restore point before an update: %s", report.InComposeTerms(err.Error()))
	}
}
