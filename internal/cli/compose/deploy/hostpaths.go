package deploy

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// The node resolves a host path whenever it starts a container. A service that can write to a directory on the way can put a link
// there. So each pod has a bound for each host path, the user agrees to the bound, and the node lets no link lead out of the bound.

// noBound means that the node follows the links of a host path wherever they lead.
const noBound = ""

var (
	// systemDirectories have links that the kernel or the distribution changes, and are no links themselves.
	systemDirectories = []string{"/dev", "/etc", "/proc", "/run", "/sys", "/usr"}
	// aliases are links into systemDirectories on most machines, and do not change.
	aliases = []string{"/bin", "/lib", "/lib64", "/sbin", "/var/run"}
)

// boundPlan is the part of a plan that decides where the host paths may lead.
type boundPlan struct {
	*request
	site *sitePlan

	// bounds is by host path. Each path is examined once, so that the pods get the bound to which the user has agreed.
	bounds map[string]string
}

// annotate adds the bounds of its host paths to a template.
func (p *boundPlan) annotate(template *corev1.PodTemplateSpec) error {
	bounds := map[string]string{}
	for _, v := range template.Spec.Volumes {
		if v.HostPath != nil && p.boundOf(v.HostPath.Path) != noBound {
			bounds[v.HostPath.Path] = p.boundOf(v.HostPath.Path)
		}
	}
	if len(bounds) == 0 {
		return nil
	}
	text, err := json.Marshal(bounds)
	metav1.SetMetaDataAnnotation(&template.ObjectMeta, podspec.HostPathBounds, string(text))
	return err
}

func (p *boundPlan) boundOf(path string) string {
	if _, known := p.bounds[path]; !known {
		p.bounds[path] = p.choose(path)
	}
	return p.bounds[path]
}

func (p *boundPlan) choose(path string) string {
	if isTimeZone(path) || path == "/etc/resolv.conf" { // such a file can become a link at any time
		return noBound
	}
	if p.site.local && !project.IsHidden(path) {
		return examine(path)
	}
	mountsPath := func(m mount) bool { return m.HostPath == path && m.Node == p.site.node.Name }
	if i := slices.IndexFunc(p.record.Mounts, mountsPath); i >= 0 { // an earlier `up` may have seen the links
		return p.record.Mounts[i].Bound
	}
	if p.site.local || isBelowSystemDirectory(path) {
		return noBound
	}
	return path
}

func isTimeZone(path string) bool { return path == "/etc/localtime" || path == "/etc/timezone" }

func isBelowSystemDirectory(path string) bool {
	return withinAny(path, aliases) || withinAny(filepath.Dir(path), systemDirectories)
}

// examine returns the bound of a path of this machine. Links that change by design get a wider bound or none, so that a container
// still starts after an upgrade, or after the renewal of a certificate.
func examine(path string) string {
	var alias string
	if i := slices.IndexFunc(aliases, func(dir string) bool { return project.Within(path, dir) }); i >= 0 {
		alias = aliases[i]
	}
	switch {
	case isBelowSystemDirectory(path) && project.HasLink(path, alias):
		return noBound
	case project.IsLinkToFile(path):
		return filepath.Dir(beneath.Resolve(path))
	default:
		return beneath.Resolve(path)
	}
}

// isDirect reports whether a path has the bound that it has without links. The links in the name of the project's directory do not count.
func (p *boundPlan) isDirect(path, bound string) bool {
	if rest, inHome := project.Below(path, p.file.Home); inHome && p.site.local {
		return bound == filepath.Join(p.file.ResolvedHome, rest)
	}
	return bound == path
}

// checkUnattended refuses a new link in a host path if no user can be asked. A service may have made the link, and a timer may run `up`.
func (p *boundPlan) checkUnattended(mounts []mount, found *findings) {
	if p.Ask != nil || p.options.Yes || !p.site.local {
		return
	}
	for _, m := range mounts {
		if m.HostPath == "" {
			continue
		}
		bound := p.boundOf(m.HostPath)
		hadAnother := func(old mount) bool { return old.source() == m.source() && old.Bound != noBound && old.Bound != bound }
		if slices.ContainsFunc(p.record.Mounts, hadAnother) && !p.isDirect(m.HostPath, bound) {
			found.refuse("a new symbolic link leads the host path %q to %q: remove the link, or, if you have made it, add --yes",
				m.HostPath, beneath.Resolve(m.HostPath))
		}
	}
}

func boundsOf(w *workload) map[string]string {
	bounds, _ := podspec.BoundsOf(w.template.Annotations, &w.template.Spec) // the API and the node refuse an invalid annotation
	return bounds
}

// hostPathAccess describes the host paths of a workload. The texts are what the user's consent is about, so they must be the same in
// each run.
func (p *accessPlan) hostPathAccess(w *workload) []access {
	var all []access
	spec := &w.template.Spec
	bounds := boundsOf(w)
	for _, c := range containers(spec) {
		for _, m := range c.VolumeMounts {
			for _, v := range spec.Volumes {
				if v.Name == m.Name && v.HostPath != nil {
					a := p.mountAccess(v.HostPath.Path, bounds[v.HostPath.Path], m)
					a.service = serviceOfContainer(w.Services, c.Name)
					all = append(all, a)
				}
			}
		}
	}
	return all
}

func (p *accessPlan) mountAccess(path, bound string, m corev1.VolumeMount) access {
	a := access{text: fmt.Sprintf("host path %q", path)}
	switch {
	case isTimeZone(path):
		a.harmless = m.ReadOnly
	case bound == noBound:
		a.text += ", and any path of the node to which someone points its symbolic links"
	case p.changes.bounds.isDirect(path, bound):
		a.harmless = p.site.local && project.Within(bound, p.file.ResolvedHome)
	default:
		a.text += fmt.Sprintf(", which a symbolic link can lead to all of %q", bound)
	}
	switch {
	case !m.ReadOnly:
		a.text += ", writable"
	case m.RecursiveReadOnly == nil:
		a.text += ", read-only except for the mounts below it"
	default:
		a.text += ", read-only"
	}
	return a
}
