package deploy

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// localAccess describes a path of this machine, with the place to which its symbolic links lead.
func (p *accessPlan) localAccess(service, what, path string) access {
	a := access{service: service, text: fmt.Sprintf("%s %q", what, path)}
	resolved := resolve(path)
	if resolved != path {
		a.text += fmt.Sprintf(", which leads to %q", resolved)
	}
	a.harmless = project.Within(resolved, resolve(p.file.Home))
	if !leadsTo(path, resolved) {
		a.harmless = false
		a.text += ", through a link to an unknown place"
	}
	return a
}

// leadsTo reports whether the kernel agrees with resolve. The links in /proc lead elsewhere than their text says.
func leadsTo(path, resolved string) bool {
	opened, err := os.Stat(path)
	if err != nil { // this process cannot read it either
		return true
	}
	named, err := os.Lstat(resolved)
	return err == nil && os.SameFile(opened, named) && !hasLink(resolved, "")
}

// resolve follows the symbolic links in the part of a path that exists.
func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolve(parent), filepath.Base(path))
	}
	return path
}

// hasLink reports whether a path has a symbolic link, other than in the directory home.
func hasLink(path, home string) bool {
	for ; path != home && path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return true
		}
	}
	return false
}

// filesSent returns the local files of which a workload gets copies.
func (p *accessPlan) filesSent(w *workload) []access {
	var all []access
	for _, m := range p.services.result.Mounts {
		if w.has(m.Service) && m.Place == translate.InSecret {
			all = append(all, p.localAccess(m.Service, "a copy of", m.Source))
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
			all = append(all, p.localAccess(s.Name, "a copy of", filepath.Clean(file))) // as it was read
		}
		all = append(all, p.outside(s.Name, "the variables in", filter.Slice(p.file.EnvFiles[s.Name], hasFiles))...)
	}
	return all
}

// outside describes the paths that lead out of the project's directory.
func (p *accessPlan) outside(service, what string, paths []string) []access {
	var all []access
	for _, path := range paths {
		if a := p.localAccess(service, what, path); !a.harmless {
			all = append(all, a)
		}
	}
	return all
}

// imports returns the local paths with which claims are filled.
func (p *accessPlan) imports() []access {
	var all []access
	for _, f := range filter.Slice(p.data.fills, func(f fill) bool { return f.path != "" }) {
		a := p.localAccess("volume "+f.claim.Name, "a copy of", f.path)
		a.harmless = a.harmless || f.own
		a.once = true // the path may come from the record, which all who can edit the namespace can write
		all = append(all, a)
	}
	return all
}

// buildAccess returns what the build of an image can reach beyond the project's directory.
func (p *accessPlan) buildAccess(n need) []access {
	name := n.service.Name
	paths, arguments := docker.Needs(p.file.Project, n.service.Build, n.image)
	all := p.outside(name, "a build that reads", paths)
	for _, argument := range arguments {
		all = append(all, access{service: name, text: fmt.Sprintf("a build on this machine with %q", argument)})
	}
	if n.service.Image != "" {
		all = append(all, access{service: name, text: fmt.Sprintf("a build that becomes the image %q of all that name it", n.image)})
	}
	return all
}
