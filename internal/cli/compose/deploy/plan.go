package deploy

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// request is what all parts of a plan start from: the user's command, and the cluster as the command has found it.
type request struct {
	*Project
	*state
	file    *project.Project
	options UpOptions
	// oneOff is the service that Run starts in a pod of its own. Its workload stays as it is.
	oneOff string
	// publishes means that the one-off pod has host ports.
	publishes bool
	// runTargets has the targets of the one-off pod's mounts from `run -v`.
	runTargets []string
}

func (p *request) replicated() bool { return *p.options.Replicated }

func (p *request) known() []string { return slices.Collect(maps.Keys(p.file.AllServices())) }

func (p *request) runsOneOff(t translate.Workload) bool {
	return slices.ContainsFunc(t.Services, func(s translate.Service) bool { return s.Name == p.oneOff })
}

// findings collects what one round of checks has to tell the user.
type findings struct {
	refusals Refusals
	warnings []string
}

func (f *findings) refuse(format string, args ...any) { f.refusals.add(format, args...) }

func (f *findings) warn(format string, args ...any) {
	f.warnings = append(f.warnings, oneLine(fmt.Sprintf(format, args...)))
}

// plan is what Up is going to do. Making it changes nothing but the node's images. Each part makes one decision and keeps it. A part
// reads only the parts before it in this list.
type plan struct {
	*request
	found     *findings
	site      *sitePlan
	services  *servicePlan
	images    *imagePlan
	backups   *backupPlan
	changes   *objectPlan
	data      *dataPlan
	preflight *preflight
	access    *accessPlan
	update    *updatePlan
	rollout   *rollout
}

// connectParts gives each part of a plan the parts that it reads.
func connectParts(r *request, site *sitePlan) *plan {
	p := &plan{request: r, found: &findings{}, site: site}
	logins := r.loginsOf(r.state)
	p.services = &servicePlan{request: r, site: site, salt: rand.Text()}
	p.images = &imagePlan{request: r, site: site, services: p.services, logins: logins, present: map[string]translate.Image{}}
	p.backups = &backupPlan{request: r, found: p.found, site: site, services: p.services, paths: map[string]coverage{}}
	bounds := &boundPlan{request: r, site: site, limits: map[string]pathLimit{}}
	p.changes = &objectPlan{request: r, found: p.found, services: p.services, logins: logins, bounds: bounds, creation: rand.Text()}
	p.data = &dataPlan{request: r, found: p.found, site: site, services: p.services, backups: p.backups, changes: p.changes}
	ports := &portCheck{request: r, found: p.found, site: site, services: p.services, changes: p.changes}
	p.preflight = &preflight{request: r, found: p.found, services: p.services, changes: p.changes, data: p.data, ports: ports}
	p.access = &accessPlan{request: r, site: site, services: p.services, changes: p.changes, data: p.data}
	p.update = &updatePlan{request: r, changes: p.changes}
	p.rollout = &rollout{
		request:  r,
		site:     site,
		services: p.services,
		backups:  p.backups,
		changes:  p.changes,
		data:     p.data,
		update:   p.update,
	}
	return p
}

// newPlan reads the state and chooses the node.
func (p *Project) newPlan(ctx context.Context, file *project.Project, o UpOptions) (*plan, error) {
	s, err := p.store.read(ctx)
	if err != nil {
		return nil, err
	}
	if s.stored == nil {
		p.rebuildRecord(s)
	}
	if o.Skip == nil {
		o.Skip = filter.Slice(s.record.Skip, func(name string) bool {
			_, exists := file.AllServices()[name]
			return exists && !slices.Contains(o.Services, name)
		})
	}
	o.WithoutDockerSocket = cmp.Or(o.WithoutDockerSocket, &s.record.WithoutDockerSocket)
	o.Replicated = cmp.Or(o.Replicated, new(s.record.Replicated))
	r := &request{Project: p, state: s, file: file, options: o}
	site, err := planSite(ctx, r)
	if err != nil {
		return nil, err
	}
	pl := connectParts(r, site)
	pl.services.translate(pl.images.present, nil, false) // only finds the mounts
	pl.backups.decide()
	if translate.UsesMiddlewares(file) {
		pl.services.offers, err = readOffers(ctx, p.Kube, p.Namespace, p.out)
	}
	return pl, err
}

func (p *plan) translate(draft bool) {
	p.services.translate(p.images.present, p.backups.included(), draft)
}

// check translates the project with the images that are known, and returns all refusals at once.
func (p *plan) check(ctx context.Context, also Refusals) error {
	p.translate(false)
	*p.found = findings{}
	for _, f := range p.services.result.Refusals {
		p.found.refuse("%v", f)
	}
	complete := len(p.found.refusals) == 0
	p.found.refusals = slices.Concat(p.found.refusals, p.backups.refusals, also)
	if err := p.changes.arrange(); err != nil {
		return err
	}
	templates, err := p.changes.newTemplates()
	if err != nil {
		return err
	}
	if err := p.preflight.checkNamespace(ctx); err != nil {
		return err
	}
	p.preflight.checkOwners()
	p.preflight.checkExisting()
	p.preflight.checkSwitch()
	if err := p.data.planData(ctx); err != nil {
		return err
	}
	if err := p.preflight.checkPods(ctx, templates); err != nil {
		return err
	}
	if err := p.preflight.ports.checkLoadBalancers(ctx); err != nil {
		return err
	}
	if complete {
		if err := p.preflight.dryRun(ctx); err != nil {
			return err
		}
	}
	if len(p.found.refusals) > 0 {
		return Refusals(unique(p.found.refusals))
	}
	return nil
}

// askFirst gets the user's consent before any value of the files leaves the process: the search for an image tells its name to a node
// or a registry, and the checks send Secrets to the API and its webhooks. Until the answer, it only reads the cluster's state.
func (p *plan) askFirst(ctx context.Context) error {
	if p.options.Yes {
		return nil
	}
	p.translate(false)
	if err := p.changes.arrange(); err != nil {
		return err
	}
	if !p.access.asks() {
		return p.access.refuseNewLinks(p.access.reading(p.changes.wanted))
	}
	if p.options.DryRun {
		return p.access.allowReading(ctx, p.changes.wanted)
	}
	if err := p.data.planData(ctx); err != nil {
		return err
	}
	builds := p.images.possibleBuilds()
	all, err := p.access.allAccess(builds)
	if err != nil || !slices.ContainsFunc(all, p.access.needsConsent) {
		return err
	}
	var refusals Refusals
	for _, f := range p.services.result.Refusals {
		refusals.add("%v", f)
	}
	if len(refusals) > 0 { // the answer would be of no use
		return append(refusals, unique(p.found.refusals)...)
	}
	return p.access.show(ctx, all, true)
}
