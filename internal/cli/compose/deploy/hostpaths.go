package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// The node resolves a host path whenever it starts a container, and follows links. So a service that can write to a directory on the
// way can redirect the mount to any path of the node. This file finds such services.

// hostMount is a service's mount of a host path.
type hostMount struct {
	service, path string
	corev1.VolumeMount
}

// mayWrite reports whether the service can write to the path, or to a mount below it.
func (m hostMount) mayWrite() bool { return !m.ReadOnly || m.RecursiveReadOnly == nil }

// readOtherMounts fills foreignMounts and podMounts. A file can rename its project, and the pods of a former template can outlast a
// failed Up.
func (p *accessPlan) readOtherMounts(ctx context.Context) error {
	if !slices.ContainsFunc(p.services.full.Mounts, func(m translate.Mount) bool { return m.HostPath != "" }) {
		return nil
	}
	onNode := metav1.ListOptions{LabelSelector: projects.ProjectLabel, FieldSelector: "spec.nodeName=" + p.site.node.Name}
	pods, err := p.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, onNode)
	if apierrors.IsForbidden(err) { // a user who is confined to one namespace has started no other project
		return nil
	}
	if err != nil {
		return err
	}
	for i := range pods.Items {
		pod := &pods.Items[i]
		name := cmp.Or(pod.Labels[projects.ServiceLabel], pod.Name)
		switch {
		case podstate.Done(pod):
		case pod.Namespace != p.Namespace:
			name += " of project " + pod.Labels[projects.ProjectLabel]
			p.foreignMounts = append(p.foreignMounts, hostMounts(&pod.Spec, []service{{Name: name}})...)
		case !p.scope.isOneOff(pod):
			p.podMounts = append(p.podMounts, hostMounts(&pod.Spec, []service{{Name: name}})...)
		}
	}
	others, err := records(ctx, p.Kube, metav1.NamespaceAll) // a stopped service has no pod
	if err != nil {
		return err
	}
	for _, other := range others {
		for _, m := range other.Mounts {
			if other.namespace != p.Namespace && m.Node == p.site.node.Name {
				p.foreignMounts = append(p.foreignMounts, recordedMount(m.Service+" of project "+other.Project, m.HostPath, m.ReadOnly))
			}
		}
	}
	return nil
}

// recordedMount returns a mount of which no details are known.
func recordedMount(service, path string, readOnly bool) hostMount {
	m := corev1.VolumeMount{ReadOnly: readOnly, RecursiveReadOnly: new(corev1.RecursiveReadOnlyIfPossible)}
	return hostMount{service, path, m}
}

// hostPathAccess describes a mount, once for each service that can redirect it.
func (p *accessPlan) hostPathAccess(m hostMount) []access {
	a := access{service: m.service, text: fmt.Sprintf("host path %q", m.path)}
	if p.site.local {
		a = p.localAccess(m.service, "host path", m.path, project.LocateMount(m.path))
	}
	if a.harmless && project.HasLink(m.path, p.file.Home) {
		a.harmless = false
		a.text += ", through a symbolic link"
	}
	if a.harmless && project.IsHidden(m.path) { // the node is root, and follows a link there
		a.harmless = false
		a.text += ", which you cannot examine for links"
	}
	isTimeZone := m.path == "/etc/localtime" || m.path == "/etc/timezone"
	if isTimeZone && m.ReadOnly {
		a.harmless = true
	}
	switch {
	case !m.ReadOnly:
		a.text += ", writable"
	case m.mayWrite():
		a.text += ", read-only except for the mounts below it"
	default:
		a.text += ", read-only"
	}
	var redirected []access
	for _, writer := range p.writersAbove(m.path, p.allMounts()) {
		text := a.text + ", which service " + writer + " can replace by a link to any path of the node"
		redirected = append(redirected, access{service: m.service, text: text})
	}
	if len(redirected) > 0 {
		return redirected
	}
	return []access{a}
}

// allMounts returns the mounts that exist or are going to. All live workloads count, because a failed Up leaves workloads that the
// record no longer describes.
func (p *accessPlan) allMounts() []hostMount {
	all := slices.Concat(workloadMounts(p.workloads), workloadMounts(p.templates), p.oneOffMounts(), p.podMounts, p.foreignMounts)
	for _, m := range p.record.Mounts {
		all = append(all, recordedMount(m.Service, m.HostPath, m.ReadOnly))
	}
	for _, m := range p.services.full.Mounts {
		all = append(all, recordedMount(m.Service, m.HostPath, m.ReadOnly))
	}
	return all
}

// writersAbove returns the sorted services that can redirect a host path by one of some mounts. A service that mounts / does not count,
// because it can reach every file already.
func (p *accessPlan) writersAbove(path string, mounts []hostMount) []string {
	hops := []string{path}
	if p.site.local {
		hops = append(hops, project.Hops(path)...)
	}
	var writers []string
	for _, m := range mounts {
		isClaim := m.path == ""
		if isClaim || m.path == "/" || !m.mayWrite() {
			continue
		}
		names := []string{m.path}
		if p.site.local { // the project's directory has two names if the user has entered it through a link
			names = append(names, project.FollowLinks(m.path))
		}
		if slices.ContainsFunc(names, func(dir string) bool { return isAboveAny(dir, hops) }) {
			writers = append(writers, m.service)
		}
	}
	slices.Sort(writers)
	return slices.Compact(writers)
}

func isAboveAny(dir string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return dir != path && beneath.Within(path, dir) })
}

// redirectable returns the host paths that a link can redirect, in the pods that may outlast this command.
func (p *accessPlan) redirectable() []access {
	// A workload with a successor counts, because it stays if a dependency of the successor fails. A stopped workload counts,
	// because `start` asks nothing.
	mounts := workloadMounts(p.changes.staying())
	for _, m := range p.oneOffMounts() {
		m.service += " (run)" // consent to a path of `run -v` must not let the file mount that path later
		mounts = append(mounts, m)
	}
	var all []access
	for _, m := range mounts {
		linked := p.site.local && (project.HasLink(m.path, p.file.Home) || project.IsHidden(m.path))
		if linked || len(p.writersAbove(m.path, p.allMounts())) > 0 {
			all = append(all, p.hostPathAccess(m)...)
		}
	}
	return all
}

// aboveOtherProjects returns the mounts of new pods by which a service can redirect a mount of another project.
func (p *accessPlan) aboveOtherProjects() []access {
	var all []access
	for _, m := range workloadMounts(p.templates) {
		canRedirect := func(foreign hostMount) bool { return len(p.writersAbove(foreign.path, []hostMount{m})) > 0 }
		if slices.ContainsFunc(p.foreignMounts, canRedirect) {
			text := fmt.Sprintf("host path %q, in which it can replace another project's mount by a link to any path of the node", m.path)
			all = append(all, access{service: m.service, text: text})
		}
	}
	return all
}

// workloadMounts returns the host paths in the workloads' templates.
func workloadMounts(workloads []*workload) []hostMount {
	var all []hostMount
	for _, w := range workloads {
		all = append(all, hostMounts(&w.template.Spec, w.Services)...)
	}
	return all
}

// oneOffMounts returns the host paths of the one-off pods that have not ended. The record lacks those of `run -v`.
func (p *accessPlan) oneOffMounts() []hostMount {
	var all []hostMount
	for _, pod := range p.pods {
		if p.scope.isOneOff(pod) && !podstate.Done(pod) {
			all = append(all, hostMounts(&pod.Spec, []service{{Name: cmp.Or(pod.Annotations[runAnnotation], pod.Name)}})...)
		}
	}
	return all
}

func hostMounts(spec *corev1.PodSpec, services []service) []hostMount {
	var all []hostMount
	for _, c := range containers(spec) {
		for _, m := range c.VolumeMounts {
			for _, v := range spec.Volumes {
				if v.Name == m.Name && v.HostPath != nil {
					all = append(all, hostMount{serviceOfContainer(services, c.Name), v.HostPath.Path, m})
				}
			}
		}
	}
	return all
}
