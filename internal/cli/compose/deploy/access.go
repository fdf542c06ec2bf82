package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// access is something beyond its container that a service can reach.
type access struct {
	service, text string
	// harmless means a path within the project's directory, or the time zone.
	harmless bool
}

// showAccess prints the host paths and privileges of new pods, and the local files that the cluster gets. If there is a
// terminal, the user has to agree to those that no earlier Up has shown.
func (p *plan) showAccess(ctx context.Context) error {
	templates, err := p.newTemplates()
	if err != nil {
		return err
	}
	var all []access
	for _, w := range templates {
		all = slices.Concat(all, p.accessOf(w), p.filesSent(w))
	}
	ask := false
	for i, a := range unique(all) {
		if i == 0 {
			p.printf("On node %s, the services get:", p.node.Name)
		}
		line := a.service + ": " + a.text
		p.printf("  %s", line)
		if !a.harmless && !slices.Contains(p.record.Granted, line) {
			p.record.Granted = append(p.record.Granted, line)
			ask = true
		}
	}
	if !ask || p.options.Yes || p.options.DryRun {
		return nil
	}
	return p.confirm(ctx, "Continue?")
}

func (p *plan) accessOf(w *workload) []access {
	var all []access
	spec := &w.template.Spec
	var options map[string]podspec.Options
	_ = json.Unmarshal([]byte(w.template.Annotations[podspec.ContainerOptions]), &options) // it may be missing; the API validates it
	for _, c := range containers(spec) {
		name := w.Services[0].Name // also for its hooks
		for _, s := range w.Services {
			if s.Container == c.Name {
				name = s.Name
			}
		}
		for _, text := range privileges(spec, c, options[c.Name]) {
			all = append(all, access{service: name, text: text})
		}
		for _, m := range c.VolumeMounts {
			for _, v := range spec.Volumes {
				if v.Name == m.Name && v.HostPath != nil {
					all = append(all, p.hostPathAccess(name, v.HostPath.Path, m))
				}
				if v.Name == m.Name && v.NFS != nil {
					all = append(all, access{service: name, text: fmt.Sprintf("NFS export %q", v.NFS.Server+":"+v.NFS.Path)})
				}
			}
		}
	}
	return all
}

func privileges(spec *corev1.PodSpec, c corev1.Container, options podspec.Options) []string {
	var texts []string
	add := func(has bool, text string) {
		if has {
			texts = append(texts, text)
		}
	}
	security := ptr.Deref(c.SecurityContext, corev1.SecurityContext{})
	add(ptr.Deref(security.Privileged, false), "all privileges of root on the node (privileged)")
	add(spec.HostNetwork, "the node's network")
	add(spec.HostPID, "the node's processes")
	add(spec.HostIPC, "the node's IPC")
	for _, capability := range ptr.Deref(security.Capabilities, corev1.Capabilities{}).Add {
		add(true, fmt.Sprintf("capability %s", capability))
	}
	add(security.SeccompProfile != nil && security.SeccompProfile.Type == corev1.SeccompProfileTypeUnconfined, "all system calls")
	add(security.AppArmorProfile != nil && security.AppArmorProfile.Type == corev1.AppArmorProfileTypeUnconfined, "no AppArmor profile")
	add(ptr.Deref(security.ProcMount, "") == corev1.UnmaskedProcMount, "all of /proc")
	for _, device := range options.Devices {
		add(true, fmt.Sprintf("device %q", device.HostPath))
	}
	return texts
}

func (p *plan) hostPathAccess(service, path string, m corev1.VolumeMount) access {
	a := access{service: service, text: fmt.Sprintf("host path %q", path)}
	if p.local {
		a = p.localAccess(service, "host path", path)
	}
	a.harmless = a.harmless || m.ReadOnly && (path == "/etc/localtime" || path == "/etc/timezone")
	if m.ReadOnly {
		a.text += ", read-only"
	} else {
		a.text += ", writable"
	}
	return a
}

// localAccess describes a path of this machine, with the place to which its symbolic links lead.
func (p *plan) localAccess(service, what, path string) access {
	a := access{service: service, text: fmt.Sprintf("%s %q", what, path)}
	resolved := resolve(path)
	if resolved != path {
		a.text += fmt.Sprintf(", which leads to %q", resolved)
	}
	a.harmless = within(filepath.ToSlash(resolved), filepath.ToSlash(resolve(p.file.WorkingDir)))
	return a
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

// filesSent returns the local files of which a workload gets copies.
func (p *plan) filesSent(w *workload) []access {
	var all []access
	for _, m := range p.result.Mounts {
		uploads := slices.ContainsFunc(p.fills, func(f fill) bool { return f.bind && f.claim.Name == m.Claim })
		if w.has(m.Service) && (m.Place == translate.InSecret || uploads) {
			all = append(all, p.localAccess(m.Service, "a copy of", m.Source))
		}
	}
	for _, s := range w.Services {
		files := map[string]bool{}
		for _, ref := range p.file.Services[s.Name].Secrets {
			files[p.file.Secrets[ref.Source].File] = true
		}
		for _, ref := range p.file.Services[s.Name].Configs {
			files[p.file.Configs[ref.Source].File] = true
		}
		delete(files, "")
		for _, file := range slices.Sorted(maps.Keys(files)) {
			all = append(all, p.localAccess(s.Name, "a copy of", file))
		}
	}
	return all
}
