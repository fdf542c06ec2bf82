package deploy

import (
	"cmp"
	"maps"
	"slices"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/traefik"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// servicePlan is the part of a plan that translates the file, and selects the services.
type servicePlan struct {
	*request
	site *sitePlan

	offers []traefik.Offer
	// salt is the same for all translations of the plan, so that they give a new Secret the same name.
	salt string
	// result has the selected services, and full all services.
	result, full *translate.Result
	// existing has the selected workloads that NoRecreate leaves as they are. They are not in result.
	existing []*workload
}

func (p *servicePlan) translate(images map[string]translate.Image, backedUp []string, draft bool) {
	opts := p.options.TranslateOptions()
	opts.Namespace = p.Namespace
	opts.Node = p.site.home
	opts.AddressPool = p.site.addressPool
	opts.Architecture = p.site.node.Status.NodeInfo.Architecture
	opts.Local = p.site.local
	opts.ClusterDomain = p.ClusterDomain
	opts.Offers = p.offers
	opts.Images = images
	opts.Draft = draft
	opts.Choices = p.record.Choices
	opts.BackedUp = backedUp
	opts.SecretNames = p.secretNames()
	opts.Salt = p.salt
	for _, name := range slices.Sorted(maps.Keys(p.claims)) {
		opts.Claims = append(opts.Claims, *p.claims[name])
	}
	p.full = translate.Project(p.file, opts)
	p.options.SetDefaultSize(p.full)
	// A service cannot leave a shared pod without its neighbours.
	selected := slices.Clone(p.options.Services)
	for _, w := range p.workloads {
		for _, s := range w.Services {
			if w.has(p.options.Services...) {
				selected = append(selected, s.Name)
			}
		}
	}
	p.result = p.full.Only(selected, !p.options.NoDeps)
	if p.options.NoRecreate {
		p.separateExisting()
	}
}

// secretNames returns the names of the project's Secrets by their projects.ContentLabel. After a rollback, two Secrets can have the same
// label. The Secret that a workload reads then counts, so that the workload keeps its pods, and otherwise the first name.
func (p *servicePlan) secretNames() map[string]string {
	names := map[string]string{}
	byName := func(a, b key) int { return cmp.Compare(a.name, b.name) }
	for _, key := range slices.SortedFunc(maps.Keys(p.objects), byName) {
		o := p.objects[key]
		if key.kind != secretKind || !p.scope.owns(o) || isCopy(o) {
			continue
		}
		content := cmp.Or(o.GetLabels()[projects.ContentLabel], key.name) // in the output of Convert, the name identifies the contents
		inUse := slices.ContainsFunc(p.workloads, func(w *workload) bool { return readsSecret(&w.template.Spec, key.name) })
		if inUse || names[content] == "" {
			names[content] = key.name
		}
	}
	return names
}

// separateExisting takes the services that exist out of the result, so that their objects and their recorded mounts stay.
func (p *servicePlan) separateExisting() {
	selected := p.selected()
	p.existing = filter.Slice(p.workloads, func(w *workload) bool { return w.has(selected...) })
	names := serviceNames(p.existing)
	missing := filter.Slice(selected, func(name string) bool { return !slices.Contains(names, name) })
	p.result = p.full.Only(append(missing, ""), false) // an empty list would select all services
}

func (p *servicePlan) selected() []string {
	var names []string
	for _, w := range p.result.Workloads {
		for _, s := range w.Services {
			names = append(names, s.Name)
		}
	}
	return names
}

// mounts returns the selected services' mounts as the record has them.
func (p *servicePlan) mounts() []mount {
	var all []mount
	for _, t := range p.result.Mounts {
		m := mount{Service: t.Service, Target: t.Target, ReadOnly: t.ReadOnly, HostPath: t.HostPath, Claim: t.Claim, SubPath: t.SubPath}
		if t.HostPath != "" {
			m.Node = p.site.node.Name
			m.ByOptions = t.Source == ""
		}
		for _, c := range p.result.Claims {
			if c.Object.Name == t.Claim {
				m.Volume = c.DockerName
				m.Disposable = t.Source == "" && c.From == "" && !c.External
			}
		}
		if m.HostPath != "" || m.Claim != "" {
			all = append(all, m)
		}
	}
	return all
}
