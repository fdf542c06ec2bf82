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
	// readOnly means that the path itself is read-only. writable means that the service can write to the path or to a mount below it.
	readOnly, writable bool
}

// readOtherMounts fills foreignMounts and podMounts, unless the user may not look into other namespaces. Other projects count because
// a file can rename its project. Their workloads count because `start` asks nothing, and pods because they can outlast their template.
func (p *accessPlan) readOtherMounts(ctx context.Context) error {
	if !slices.ContainsFunc(p.services.full.Mounts, func(m translate.Mount) bool { return m.HostPath != "" }) {
		return nil
	}
	templates, err := p.projectPods(ctx)
	if apierrors.IsForbidden(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, t := range templates {
		name := cmp.Or(t.Labels[projects.ServiceLabel], t.Name)
		switch {
		case cmp.Or(t.Spec.NodeName, t.Spec.NodeSelector[corev1.LabelHostname]) != p.site.node.Name:
		case t.Namespace != p.Namespace:
			name += " of project " + t.Labels[projects.ProjectLabel]
			p.foreignMounts = append(p.foreignMounts, hostMounts(&t.Spec, []service{{Name: name}})...)
		case t.Annotations[runAnnotation] == "": // oneOffMounts has the pods of `run`
			p.podMounts = append(p.podMounts, hostMounts(&t.Spec, []service{{Name: name}})...)
		}
	}
	return nil
}

// projectPods returns the pods of all projects that have not ended, and the templates of all projects' workloads.
func (p *accessPlan) projectPods(ctx context.Context) ([]corev1.PodTemplateSpec, error) {
	ofProjects := metav1.ListOptions{LabelSelector: projects.ProjectLabel}
	pods, err := p.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, ofProjects)
	if err != nil {
		return nil, err
	}
	deployments, err := p.Kube.AppsV1().Deployments(metav1.NamespaceAll).List(ctx, ofProjects)
	if err != nil {
		return nil, err
	}
	jobs, err := p.Kube.BatchV1().Jobs(metav1.NamespaceAll).List(ctx, ofProjects)
	if err != nil {
		return nil, err
	}
	var all []corev1.PodTemplateSpec
	for _, pod := range pods.Items {
		if !podstate.Done(&pod) {
			all = append(all, corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec})
		}
	}
	for _, d := range deployments.Items {
		all = append(all, corev1.PodTemplateSpec{ObjectMeta: d.ObjectMeta, Spec: d.Spec.Template.Spec})
	}
	for _, j := range jobs.Items {
		all = append(all, corev1.PodTemplateSpec{ObjectMeta: j.ObjectMeta, Spec: j.Spec.Template.Spec})
	}
	return all, nil
}

// hostPathAccess describes a mount, and each service of this project that can redirect it. The texts are what the user's consent
// is about, so they must be the same in each run.
func (p *accessPlan) hostPathAccess(m hostMount) []access {
	a := access{service: m.service, text: fmt.Sprintf("host path %q", m.path)}
	if p.site.local {
		a = p.localAccess(m.service, "host path", m.path, project.LocateMount(m.path))
	}
	if a.harmless && project.HasLink(m.path, p.file.Home) {
		a.harmless = false
		a.text += ", through a symbolic link"
	}
	if p.site.local && project.IsHidden(m.path) { // the node is root, and follows a link there
		a.harmless = false
		a.text += ", which you cannot examine for links"
	}
	isTimeZone := m.path == "/etc/localtime" || m.path == "/etc/timezone"
	if isTimeZone && m.readOnly {
		a.harmless = true
	}
	switch {
	case !m.readOnly:
		a.text += ", writable"
	case m.writable:
		a.text += ", read-only except for the mounts below it"
	default:
		a.text += ", read-only"
	}
	return append([]access{a}, p.redirections(m, p.ownMounts())...)
}

// redirections describes each service that can redirect a mount by one of some other mounts.
func (p *accessPlan) redirections(m hostMount, others []hostMount) []access {
	var all []access
	for _, writer := range p.writersAbove(m.path, others) {
		text := fmt.Sprintf("host path %q, which service %s can replace by a link to any path of the node", m.path, writer)
		all = append(all, access{service: m.service, text: text})
	}
	return all
}

// ownMounts returns the project's mounts that exist or are going to. All live workloads count, because a failed Up leaves workloads
// that the record no longer describes.
func (p *accessPlan) ownMounts() []hostMount {
	all := slices.Concat(workloadMounts(p.workloads), workloadMounts(p.templates), p.oneOffMounts(), p.podMounts, p.recordedMounts())
	for _, m := range p.services.full.Mounts {
		all = append(all, hostMount{service: m.Service, path: m.HostPath, writable: !m.ReadOnly})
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
		if isClaim || m.path == "/" || !m.writable {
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
		if linked || len(p.writersAbove(m.path, p.ownMounts())) > 0 {
			all = append(all, p.hostPathAccess(m)...)
		}
	}
	return all
}

// newMountAccess describes what the new mounts can do beyond the project's present services, and what other projects can do to them.
// Of two projects, only the second is asked.
func (p *accessPlan) newMountAccess() []access {
	var all []access
	live := workloadMounts(p.workloads)
	former := p.recordedMounts() // a restore brings them back
	for _, m := range workloadMounts(p.templates) {
		if slices.Contains(live, m) {
			continue
		}
		all = append(all, p.redirections(m, p.foreignMounts)...)
		canRedirect := func(other hostMount) bool { return len(p.writersAbove(other.path, []hostMount{m})) > 0 }
		add := func(victim string) {
			text := fmt.Sprintf("host path %q, in which it can replace %s by a link to any path of the node", m.path, victim)
			all = append(all, access{service: m.service, text: text})
		}
		if slices.ContainsFunc(p.foreignMounts, canRedirect) {
			add("another project's mount")
		}
		if slices.ContainsFunc(former, canRedirect) {
			add("a former mount")
		}
	}
	return all
}

// recordedMounts returns the host paths of the last `up`.
func (p *accessPlan) recordedMounts() []hostMount {
	var all []hostMount
	for _, m := range p.record.Mounts {
		if m.HostPath != "" {
			all = append(all, hostMount{service: m.Service, path: m.HostPath, writable: !m.ReadOnly})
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
					all = append(all, hostMount{
						service:  serviceOfContainer(services, c.Name),
						path:     v.HostPath.Path,
						readOnly: m.ReadOnly,
						writable: !m.ReadOnly || m.RecursiveReadOnly == nil,
					})
				}
			}
		}
	}
	return all
}
