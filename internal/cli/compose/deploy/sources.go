package deploy

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// localAccess describes a path of this machine, with the place to which its symbolic links lead.
func (p *accessPlan) localAccess(service, what, path string, at project.Location) access {
	a := access{service: service, text: fmt.Sprintf("%s %q", what, path)}
	if at.Resolved != path {
		a.text += fmt.Sprintf(", which leads to %q", at.Resolved)
	}
	expected := p.file.Expected(path)
	isStream := project.Within(expected, "/proc") // such as /dev/stdin
	differs := at.Resolved != expected || at.Unknown || at.Changed
	a.linked = differs && !isStream
	switch {
	case at.Changed:
		a.once = true
		a.text += ", or in any other file, because the path or its directory changed while it was read"
	case at.Unknown:
		a.text += ", through a link to an unknown place"
	default:
		a.harmless = !a.linked && project.Within(at.Resolved, p.file.ResolvedHome)
	}
	return a
}

// copyAccess describes a path whose contents were read with the project.
func (p *accessPlan) copyAccess(service, path string) access {
	at := project.Location{Resolved: p.file.Paths[path].Resolved}
	if at.Resolved == "" { // nothing was read
		at = project.Locate(path)
	}
	return p.localAccess(service, "a copy of", path, at)
}

// filesSent returns the local files of which a workload gets copies.
func (p *accessPlan) filesSent(w *workload) []access {
	var all []access
	for _, m := range p.services.result.Mounts {
		if w.has(m.Service) && m.Place == translate.InSecret {
			all = append(all, p.copyAccess(m.Service, m.Source))
		}
	}
	for _, s := range w.Services {
		config := p.file.Services[s.Name]
		specs := []types.ContainerSpec{config.ContainerSpec}
		for _, hook := range config.PreStart {
			specs = append(specs, hook.ContainerSpec)
		}
		files := map[string]bool{}
		for _, spec := range specs {
			for _, ref := range spec.Secrets {
				files[p.file.Secrets[ref.Source].File] = true
			}
			for _, ref := range spec.Configs {
				files[p.file.Configs[ref.Source].File] = true
			}
		}
		delete(files, "")
		for _, file := range slices.Sorted(maps.Keys(files)) {
			all = append(all, p.copyAccess(s.Name, filepath.Clean(file))) // as it was read
		}
		all = append(all, p.outside(s.Name, "the variables in", p.file.EnvFiles[s.Name], p.file.EnvLocations)...)
	}
	return all
}

// outside describes the paths that have a location outside the project's directory.
func (p *accessPlan) outside(service, what string, paths []string, locations map[string]project.Location) []access {
	var all []access
	for _, path := range paths {
		at, found := locations[path]
		if !found {
			continue
		}
		if a := p.localAccess(service, what, path, at); !a.harmless {
			all = append(all, a)
		}
	}
	return all
}

// imports returns the local paths with which claims are filled.
func (p *accessPlan) imports() []access {
	var all []access
	for _, f := range filter.Slice(p.data.fills, func(f fill) bool { return f.path != "" }) {
		a := p.localAccess("volume "+f.claim.Name, "a copy of", f.path, f.location)
		a.harmless = a.harmless || f.own
		a.once = true // the path may come from the record, which all who can edit the namespace can write
		all = append(all, a)
	}
	return all
}

// buildAccess returns the build of an image, and what it asks for beyond the project's directory.
func (p *accessPlan) buildAccess(n need) []access {
	name := n.service.Name
	paths, arguments := docker.Needs(p.file.Project, n.service.Build, n.image)
	locations := map[string]project.Location{}
	for _, path := range paths {
		locations[path] = project.Locate(path)
	}
	all := p.outside(name, "a build that reads", paths, locations)
	// No list of harmless builds can be complete: Podman preprocesses Dockerfile.in, and every builder has the user's images.
	if !n.tentative {
		const text = "a build on this machine, which is no sandbox: a hostile build can reach your files and images"
		all = append(all, access{service: name, text: text})
	}
	for _, argument := range arguments {
		all = append(all, access{service: name, text: fmt.Sprintf("a build on this machine with %q", argument)})
	}
	replacesForeignImage := n.taken && p.needsConsent(nameAccess(n)) // the file chooses the default name too
	if n.service.Image != "" || replacesForeignImage {
		all = append(all, nameAccess(n))
	}
	return all
}

func nameAccess(n need) access {
	return access{service: n.service.Name, text: fmt.Sprintf("a build that becomes the image %q of all that name it", n.image)}
}

// grantNames lets later builds replace the images that the project has just built.
func (p *accessPlan) grantNames(built []need) {
	for _, n := range built {
		if grant, ok := p.grantOf(nameAccess(n)); ok && n.build && !slices.Contains(p.record.Granted, grant) {
			p.record.Granted = append(p.record.Granted, grant)
		}
	}
}
