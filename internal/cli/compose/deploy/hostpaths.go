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

	// limits is by host path. Each path is examined once, so that the pods get the bound to which the user has agreed.
	limits map[string]pathLimit
}

// pathLimit says where a host path may lead.
type pathLimit struct {
	bound string
	// linked means that the bound depends on a symbolic link that a service may have made.
	linked bool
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

func (p *boundPlan) boundOf(path string) string { return p.limitOf(path).bound }

func (p *boundPlan) limitOf(path string) pathLimit {
	if _, known := p.limits[path]; !known {
		p.limits[path] = p.choose(path)
	}
	return p.limits[path]
}

func (p *boundPlan) choose(path string) pathLimit {
	if isTimeZone(path) || path == "/etc/resolv.conf" { // such a file can become a link at any time
		return pathLimit{bound: noBound}
	}
	if p.site.local && !project.IsHidden(path) {
		return p.examine(path)
	}
	bound := path
	mountsPath := func(m mount) bool { return m.HostPath == path && m.Node == p.site.node.Name }
	if i := slices.IndexFunc(p.record.Mounts, mountsPath); i >= 0 { // an earlier `up` may have seen the links
		bound = p.record.Mounts[i].Bound
	} else if p.site.local || isBelowSystemDirectory(path) {
		bound = noBound
	}
	return pathLimit{bound: bound, linked: p.site.local && bound != p.file.Expected(path)}
}

func isTimeZone(path string) bool { return path == "/etc/localtime" || path == "/etc/timezone" }

func isBelowSystemDirectory(path string) bool {
	return withinAny(path, aliases) || withinAny(filepath.Dir(path), systemDirectories)
}

// examine resolves a path of this machine. Links that change by design get a wider bound or none, so that a container still starts
// after an upgrade, or after the renewal of a certificate.
func (p *boundPlan) examine(path string) pathLimit {
	resolved := beneath.Resolve(path)
	limit := pathLimit{bound: resolved, linked: resolved != p.file.Expected(path)}
	switch {
	case isBelowSystemDirectory(path) && resolved != withoutAlias(path):
		limit.bound = noBound
	case limit.linked && project.IsFile(resolved):
		limit.bound = filepath.Dir(resolved)
	}
	return limit
}

func withoutAlias(path string) string {
	for _, alias := range aliases {
		if rest, below := project.Below(path, alias); below {
			return filepath.Join(beneath.Resolve(alias), rest)
		}
	}
	return path
}

// hostPathAccess describes the host paths of a workload. The texts are what the user's consent is about, so they must be the same in
// each run.
func (p *accessPlan) hostPathAccess(w *workload) []access {
	var all []access
	spec := &w.template.Spec
	for _, c := range containers(spec) {
		for _, m := range c.VolumeMounts {
			for _, v := range spec.Volumes {
				if v.Name == m.Name && v.HostPath != nil {
					a := p.mountAccess(v.HostPath.Path, m)
					a.service = serviceOfContainer(w.Services, c.Name)
					all = append(all, a)
				}
			}
		}
	}
	return all
}

func (p *accessPlan) mountAccess(path string, m corev1.VolumeMount) access {
	limit := p.changes.bounds.limitOf(path)
	a := access{text: fmt.Sprintf("host path %q", path), linked: limit.linked}
	switch {
	case isTimeZone(path):
		a.harmless = m.ReadOnly
	case limit.bound == noBound:
		a.text += ", and any path of the node to which someone points its symbolic links"
	case limit.linked:
		a.text += fmt.Sprintf(", which a symbolic link can lead to all of %q", limit.bound)
	case p.site.local && project.Within(limit.bound, p.file.ResolvedHome):
		a.harmless = true
	case limit.bound != path:
		a.text += fmt.Sprintf(", which leads to %q", limit.bound)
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
