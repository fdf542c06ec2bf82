package ui

import (
	"cmp"
	"maps"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/report"
)

// project is a Compose project on the first page.
type project struct {
	Name, Namespace string
	Services        []*application
}

// projectIn returns the Compose project of a namespace, or nil.
func (v *view) projectIn(namespace string) *wherryv1.ComposeProject {
	for _, p := range v.Status.GetProjects() {
		if p.GetNamespace() == namespace {
			return p
		}
	}
	return nil
}

// nameInProject returns the project of a workload and the names of its services, or else "" and its own name. The label alone
// would let a tenant put links into another's project.
func (v *view) nameInProject(meta metav1.ObjectMeta) (project, title string) {
	p := v.projectIn(meta.Namespace)
	if p == nil || meta.Labels[projects.ProjectLabel] != p.GetName() {
		return "", meta.Name
	}
	var names []string
	for _, s := range projects.ServicesOf(meta.Annotations) {
		names = append(names, s.Name)
	}
	return p.GetName(), cmp.Or(strings.Join(names, ", "), meta.Name)
}

// groupByProject takes applications in the order of their namespaces.
func groupByProject(all []*application) (groups []*project, others []*application) {
	var last *project
	for _, a := range all {
		if a.Project == "" {
			others = append(others, a)
			continue
		}
		if last == nil || last.Namespace != a.Namespace {
			last = &project{Name: a.Project, Namespace: a.Namespace}
			groups = append(groups, last)
		}
		last.Services = append(last.Services, a)
	}
	return groups, others
}

// serviceJobState is jobState for a Compose service, which is a Job also if it is not meant to end.
func serviceJobState(j *batchv1.Job) (state, tone string) {
	switch {
	case ptr.Deref(j.Spec.Suspend, false):
		return replicaState(0, 0)
	case j.Status.Active == 0 && j.Status.Succeeded+j.Status.Failed > 0:
		return "Exited", toneIdle
	default:
		return replicaState(ptr.Deref(j.Status.Ready, 0), ptr.Deref(j.Spec.Parallelism, 1))
	}
}

// OfProject reports whether the page is that of a Compose service.
func (d *details) OfProject() bool { return d.Application != nil && d.Application.Project != "" }

// speakCompose rewords the Events, and keeps only the annotations that are labels in the Compose file.
func (d *details) speakCompose() {
	for i := range d.Events {
		d.Events[i].Message = report.InComposeTerms(d.Events[i].Message)
	}
	maps.DeleteFunc(d.Annotations, func(key, _ string) bool {
		return strings.Contains(key, ".kubernetes.io/") || strings.HasPrefix(key, "compose.wherry.dev/")
	})
}
