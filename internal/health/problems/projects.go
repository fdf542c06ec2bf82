package problems

import (
	"cmp"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// projectIn returns the Compose project of a namespace, or nil. The name selects what a remedy changes, so it comes from the
// Namespace, which tenants cannot write. Without a record, the objects are the output of `convert`, and have no Compose file.
func projectIn(snap *store.Snapshot, namespace string) *wherryv1.ComposeProject {
	if _, recorded := snap.Raw().Get(keyOf(configMaps, namespace, projects.RecordName)); !recorded {
		return nil
	}
	meta := metadataOf(snap, namespaceKey(namespace))
	label := meta.Labels[projects.ProjectLabel]
	p := &wherryv1.ComposeProject{Name: cmp.Or(meta.Annotations[projects.ProjectLabel], label), Namespace: namespace}
	p.OwnNamespace = p.Name == label
	if !composeCommand(p).Valid() {
		return nil
	}
	return p
}

// findProjects lists the Compose projects.
func findProjects(s *search) {
	s.Projects = map[string]*wherryv1.ComposeProject{}
	for r := range s.snap.Scan(namespaces, "", api.Key{}) {
		if p := projectIn(s.snap, r.Name); p != nil {
			s.Projects[r.Name] = p
		}
	}
}

func composeCommand(p *wherryv1.ComposeProject) *remedy.Remedy {
	return remedy.Compose(p.GetName(), p.GetNamespace(), p.GetOwnNamespace())
}

// ComposeContainers counts the pods of Compose projects. It returns nil unless the user sees a project, and no other application.
func (r *Report) ComposeContainers(may MayRead) *wherryv1.Count {
	var sum *wherryv1.Count
	for namespace := range r.Projects {
		if key := keyOf(pods, namespace, ""); may(key) {
			sum = &wherryv1.Count{Ready: sum.GetReady() + r.Counts[key].GetReady(), Total: sum.GetTotal() + r.Counts[key].GetTotal()}
		}
	}
	for key := range r.Counts {
		ofCluster := key.Namespace == routing.Namespace || key.Namespace == metav1.NamespaceSystem
		if key.Resource == pods && !ofCluster && !r.Projects[key.Namespace].GetOwnNamespace() && may(key) {
			return nil
		}
	}
	return sum
}

// part is what an object is to a Compose project. It is zero for the objects of other applications.
type part struct {
	project *wherryv1.ComposeProject
	// workload runs services. Both are zero for an object of the whole project, such as a claim.
	workload api.Key
	services []projects.Described
}

// partOf takes the project of the object's namespace, which may be nil.
func partOf(snap *store.Snapshot, project *wherryv1.ComposeProject, key api.Key) part {
	if project == nil {
		return part{}
	}
	r, exists := snap.Raw().Get(key)
	unlabelled := !exists || key.Resource == volumeClaims // such as a directory, or an external volume
	if unlabelled && project.GetOwnNamespace() {
		return part{project: project}
	}
	if !exists || r.Index.Labels[projects.ProjectLabel] != project.GetName() {
		return part{}
	}
	if key.Resource == services && !projects.Created("Service", key.Name, r.Index.Labels) { // `wherry expose` copies the labels
		return part{}
	}
	for _, resource := range []string{deployments, jobs} {
		workload := keyOf(resource, key.Namespace, r.Index.Labels[projects.ServiceLabel])
		if _, exists := snap.Raw().Get(workload); exists {
			return part{project: project, workload: workload}
		}
	}
	return part{project: project}
}

func (s *search) part(key api.Key) part {
	namespace := key.Namespace
	if key.Resource == namespaces {
		namespace = key.Name
	}
	p := partOf(s.snap, s.Projects[namespace], key)
	if p.workload.Name != "" {
		p.services = s.described.get(p.workload, func() []projects.Described { return servicesOf(s.snap, p.workload) })
	}
	return p
}

// servicesOf returns the Compose services of a workload. A tenant may have written them, so one name that is not safe in a
// command discredits all.
func servicesOf(snap *store.Snapshot, workload api.Key) []projects.Described {
	all := projects.ServicesOf(metadataOf(snap, workload).Annotations)
	if slices.ContainsFunc(all, func(d projects.Described) bool { return !remedy.Name(d.Name).Valid() }) {
		return nil
	}
	return all
}

// isService reports whether the object belongs to a Compose service whose name is known.
func (p part) isService() bool { return len(p.services) > 0 }

// service returns the service that has a container, or else the first service, or else zero.
func (p part) service(container string) projects.Described {
	if !p.isService() {
		return projects.Described{}
	}
	return p.services[max(slices.IndexFunc(p.services, func(d projects.Described) bool { return d.Container == container }), 0)]
}

// ContainerSubjects returns a function that gives the subject of a workload's container, with its Compose project and service if it
// has them.
func ContainerSubjects(snap *store.Snapshot, kind, namespace, name string) func(container string) *wherryv1.Subject {
	p := partOf(snap, projectIn(snap, namespace), keyOf(podstate.WorkloadResource(kind), namespace, name))
	p.services = servicesOf(snap, p.workload)
	return func(container string) *wherryv1.Subject {
		service := p.service(container).Name
		return &wherryv1.Subject{Kind: kind, Namespace: namespace, Name: name, Project: p.project.GetName(), Service: service}
	}
}
