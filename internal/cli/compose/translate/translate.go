// Package translate turns a Compose project into ordinary objects. It reads neither files nor the cluster, and the same
// input gives the same objects, so an unchanged project replaces no pod.
package translate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/keys"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Namespace returns the default namespace of a project.
func Namespace(project string) string { return names.Label(project) }

// ProjectLabelValue returns the value of projects.ProjectLabel: the project's name, if that is a valid value.
func ProjectLabelValue(project string) string {
	if len(validation.IsValidLabelValue(project)) == 0 {
		return project
	}
	return names.Distinct(project)
}

// ImageName returns the name of a service's image. An image that is only built has a name that no registry can serve.
func ImageName(project string, s types.ServiceConfig) string {
	return cmp.Or(s.Image, "localhost/"+names.Distinct(project)+"/"+names.Distinct(s.Name)+":latest")
}

// translation is the state of one call of Project.
type translation struct {
	project *project.Project
	opts    Options
	out     *Result
	// services has the enabled services that are not skipped, and all has every service of the file.
	services, all types.Services
	// names has the names of Services and workloads, and nameOf that of each service of the file.
	names  names.Set
	nameOf map[string]string
	podOf  map[string]*pod
	// used has the services, and the networks, volumes, secrets and configs that they use.
	used *types.Project
}

// Project translates p. It does not change p.
func Project(p *project.Project, f Options) *Result {
	f.Namespace = cmp.Or(f.Namespace, Namespace(p.Name))
	f.ClusterDomain = cmp.Or(f.ClusterDomain, "cluster.local")
	t := &translation{
		project:  p,
		opts:     f,
		out:      &Result{},
		services: maps.Clone(p.Services),
		all:      p.AllServices(),
		names:    names.Set{},
		nameOf:   map[string]string{},
		podOf:    map[string]*pod{},
	}
	t.used = &types.Project{
		Services: t.services, Jobs: p.Jobs,
		Networks: types.Networks{}, Volumes: types.Volumes{}, Secrets: types.Secrets{}, Configs: types.Configs{},
	}
	t.makeNamespace()
	t.skipServices()
	t.nameServices()
	pods := t.arrangePods()
	storage := newStorage(t)
	networks := newNetworks(t)
	for _, pod := range pods {
		pod.build(storage)
		networks.connect(pod)
	}
	publishPorts(t, pods)
	t.addRoutes()
	for _, pod := range pods {
		pod.checkVPN(pods)
		pod.checkHealthConditions()
		t.out.Workloads = append(t.out.Workloads, pod.workload())
	}
	storage.checkSizes()
	t.refuseHostPaths()
	refusals, warnings := keys.Check(t.used)
	t.out.Refusals = sorted(append(refusals, t.out.Refusals...))
	t.out.Warnings = sorted(append(warnings, t.out.Warnings...))
	return t.out
}

func sorted(findings []keys.Finding) []keys.Finding {
	slices.SortFunc(findings, func(a, b keys.Finding) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Problem, b.Problem))
	})
	return slices.Compact(findings)
}

// reporter records the findings of a service, or of the project.
type reporter struct {
	result *Result
	// prefix is that of the keys.
	service, prefix string
}

func (t *translation) about(service string) reporter {
	return reporter{result: t.out, service: service}
}

func (r reporter) refuse(key, problem, remedy string) {
	r.result.Refusals = append(r.result.Refusals, keys.Finding{Service: r.service, Key: r.prefix + key, Problem: problem, Remedy: remedy})
}

func (r reporter) warn(key, problem, remedy string) {
	r.result.Warnings = append(r.result.Warnings, keys.Finding{Service: r.service, Key: r.prefix + key, Problem: problem, Remedy: remedy})
}

func (t *translation) makeNamespace() {
	name := t.opts.Namespace
	if len(validation.IsDNS1123Label(name)) > 0 {
		t.about("").refuse("name", "the name "+name+" is invalid", "choose another name with -p")
	}
	t.out.Namespace = &corev1.Namespace{TypeMeta: core("Namespace"), ObjectMeta: t.meta(name)}
	t.out.Namespace.Namespace = ""
}

func core(kind string) metav1.TypeMeta { return metav1.TypeMeta{APIVersion: "v1", Kind: kind} }

// meta returns the metadata of an object of the project.
func (t *translation) meta(name string) metav1.ObjectMeta {
	labels := map[string]string{projects.ProjectLabel: ProjectLabelValue(t.project.Name)}
	return metav1.ObjectMeta{Name: name, Namespace: t.opts.Namespace, Labels: labels}
}

func (t *translation) skipServices() {
	for _, name := range t.opts.Skip {
		if _, ok := t.all[name]; !ok {
			t.about("").refuse("--skip", "there is no service "+name, "name a service of the file")
		}
		delete(t.services, name)
	}
}

// nameServices names all services of the file, so that no name depends on profiles. A name that the file itself uses for one
// service is never derived for another.
func (t *translation) nameServices() {
	all := sortedKeys(t.all)
	for _, name := range all {
		t.names.Reserve(name, name)
	}
	for _, name := range all {
		for _, alias := range t.aliases(t.all[name], sortedKeys(t.all[name].Networks)) {
			t.names.Reserve(strings.ToLower(alias), name)
		}
	}
	for _, name := range all {
		t.nameOf[name] = t.names.Take(name, name)
	}
}

func sortedKeys[M ~map[string]V, V any](m M) []string { return slices.Sorted(maps.Keys(m)) }

// annotationsOf returns the labels that can be annotations, and the keys of the others. The prefixes of Kubernetes and Wherry
// are left out, since such annotations can grant privileges; the annotations for backups are allowed.
func annotationsOf(labels map[string]string) (annotations map[string]string, rejected []string) {
	annotations = map[string]string{}
	for _, key := range sortedKeys(labels) {
		domain, _, prefixed := strings.Cut(strings.ToLower(key), "/")
		reserved := prefixed && slices.ContainsFunc([]string{".wherry.dev", ".kubernetes.io", ".k8s.io"}, func(suffix string) bool {
			return strings.HasSuffix("."+domain, suffix)
		})
		backup := strings.HasSuffix(domain, ".backup.wherry.dev") || key == claims.BackupSchedule
		forbidden := reserved && !backup
		malformed := len(validation.IsQualifiedName(strings.ToLower(key))) > 0
		if forbidden || malformed {
			rejected = append(rejected, key)
		} else {
			annotations[key] = labels[key]
		}
	}
	return annotations, rejected
}

// annotateWithLabels adds labels of the file to an object's annotations.
func (r reporter) annotateWithLabels(annotations map[string]string, key string, labels map[string]string) {
	valid, rejected := annotationsOf(labels)
	maps.Copy(annotations, valid)
	if len(rejected) > 0 {
		r.warn(key, "ignored, because annotations cannot have these names: "+strings.Join(rejected, ", "), "")
	}
}
