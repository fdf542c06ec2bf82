package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
)

const (
	// restartingAnnotation marks a workload that is stopped only for a restart or a restore point. `logs -f` waits for its start.
	restartingAnnotation = "compose.wherry.dev/restarting"
	// hashKey has a hash of what `wherry compose up` has applied: a label of an object, and an annotation of a pod.
	hashKey = "compose.wherry.dev/hash"
)

// description is the value of projects.ServicesAnnotation.
type description struct {
	Replicas int `json:"replicas"`
	// Services has several entries if services share a network.
	Services  []service    `json:"services"`
	DependsOn []dependency `json:"dependsOn,omitempty"`
}

// serviceName is the rule of Compose files.
var serviceName = regexp.MustCompile(`^[a-zA-Z0-9._-]+$`)

// hasValidServices reports whether a file could have the services. Any editor of the namespace can choose their names, which end up
// in suggested commands and in the scripts that read `ps`.
func (d description) hasValidServices() bool {
	return len(d.Services) > 0 && !slices.ContainsFunc(d.Services, func(s service) bool { return !serviceName.MatchString(s.Name) })
}

// service is a Compose service, and so a container of a workload.
type service struct {
	Name      string `json:"name"`
	Container string `json:"container"`
	// Alias is the file's container_name.
	Alias string `json:"alias,omitempty"`
	// Unhealthy is the time after which Docker would call a container unhealthy that has never passed its check.
	Unhealthy time.Duration `json:"unhealthy,omitempty"`
}

// dependency is an entry of depends_on that names a service of another workload.
type dependency struct {
	Service   string `json:"service"`
	Condition string `json:"condition"`
	Optional  bool   `json:"optional,omitempty"`
	Restart   bool   `json:"restart,omitempty"`
}

// workload is a Deployment or a Job.
type workload struct {
	*object
	description
	template corev1.PodTemplateSpec
	// stopped means scaled to zero or suspended. Only a Job can have succeeded or failed.
	stopped, succeeded, failed bool
	// restarts means that this command starts the workload again after it has stopped it.
	restarts bool
}

// awaitsRestart reports whether another command has stopped the workload, and meant to start it again.
func (w *workload) awaitsRestart() bool {
	return w.stopped && !w.ended() && w.GetAnnotations()[restartingAnnotation] != ""
}

func parseWorkload(o *object) (*workload, error) {
	var fields struct {
		Spec struct {
			Replicas *int32                 `json:"replicas"`
			Suspend  bool                   `json:"suspend"`
			Template corev1.PodTemplateSpec `json:"template"`
		} `json:"spec"`
		Status struct {
			Conditions []batchv1.JobCondition `json:"conditions"`
		} `json:"status"`
	}
	if err := convert(o.Object, &fields); err != nil {
		return nil, err
	}
	w := &workload{
		object:   o,
		template: fields.Spec.Template,
		stopped:  fields.Spec.Suspend || ptr.Deref(fields.Spec.Replicas, 1) == 0,
	}
	for _, c := range fields.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == batchv1.JobComplete || c.Type == batchv1.JobSuccessCriteriaMet:
			w.succeeded = true
		case c.Type == batchv1.JobFailed || c.Type == batchv1.JobFailureTarget:
			w.failed = true
		}
	}
	text, described := o.GetAnnotations()[projects.ServicesAnnotation]
	if !described { // the output of convert
		name := cmp.Or(o.GetLabels()[projects.ServiceLabel], o.GetName())
		w.Replicas = 1
		w.Services = []service{{Name: name, Container: w.template.Spec.Containers[0].Name}}
		return w, nil
	}
	if err := json.Unmarshal([]byte(text), &w.description); err != nil || !w.hasValidServices() {
		return nil, fmt.Errorf("the annotation %s is damaged: remove it", projects.ServicesAnnotation)
	}
	return w, nil
}

// anticipateResult marks a Job as ended if its containers have, because its status follows a moment later.
func (w *workload) anticipateResult(pods []*corev1.Pod) {
	succeeded := 0
	for _, pod := range pods {
		c := instance{service: w.Services[0], pod: pod, status: containerStatus(pod, w.Services[0].Container)}
		ofThisJob := w.GetKind() == jobKind && metav1.IsControlledBy(pod, w)
		switch {
		case !ofThisJob || pod.DeletionTimestamp != nil || !c.isOver():
		case c.exit().ExitCode == 0:
			succeeded++
		case pod.Spec.RestartPolicy == corev1.RestartPolicyNever:
			w.failed = true
		}
	}
	if succeeded >= max(w.Replicas, 1) {
		w.succeeded = true
	}
}

func (w *workload) key() key { return keyOf(w.object) }

func (w *workload) ended() bool { return w.succeeded || w.failed }

func (w *workload) hash() string { return w.template.Annotations[hashKey] }

// has reports whether the workload runs one of the services.
func (w *workload) has(names ...string) bool {
	return slices.ContainsFunc(w.Services, func(s service) bool { return slices.Contains(names, s.Name) })
}

// controls reports whether a pod is of the workload, or of a predecessor with its name.
func (w *workload) controls(pod *corev1.Pod) bool {
	kind, name := podstate.Workload(pod)
	return kind == w.GetKind() && name == w.GetName()
}

// container returns the container of a pod or a template with a name, or nil.
func container(spec *corev1.PodSpec, name string) *corev1.Container {
	all := containers(spec)
	if i := slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}

func containers(spec *corev1.PodSpec) []corev1.Container {
	return slices.Concat(spec.InitContainers, spec.Containers)
}

// find returns the workload that runs a service, or nil.
func find(all []*workload, name string) (*workload, service) {
	for _, w := range all {
		for _, s := range w.Services {
			if s.Name == name {
				return w, s
			}
		}
	}
	return nil, service{}
}

// running returns the workloads that run one of the services, or all workloads if names is empty.
func running(all []*workload, names []string) []*workload {
	return slices.DeleteFunc(slices.Clone(all), func(w *workload) bool { return len(names) > 0 && !w.has(names...) })
}

// prerequisites returns the workloads on which each workload depends. Workloads from different versions of a file can
// form a cycle, whose last edge is left out.
func prerequisites(all []*workload) map[*workload][]*workload {
	edges := map[*workload][]*workload{}
	visiting := map[*workload]bool{}
	var visit func(w *workload)
	visit = func(w *workload) {
		if _, seen := visiting[w]; seen {
			return
		}
		visiting[w] = true
		for _, d := range w.DependsOn {
			if other, _ := find(all, d.Service); other != nil && !visiting[other] {
				edges[w] = append(edges[w], other)
				visit(other)
			}
		}
		visiting[w] = false
	}
	for _, w := range all {
		visit(w)
	}
	return edges
}

// dependents is prerequisites with the edges reversed.
func dependents(all []*workload) map[*workload][]*workload {
	edges := map[*workload][]*workload{}
	for w, others := range prerequisites(all) {
		for _, other := range others {
			edges[other] = append(edges[other], w)
		}
	}
	return edges
}

// inOrder calls do for all workloads at once, but for each only when the calls for after[w] have succeeded.
func inOrder(
	ctx context.Context, all []*workload, after map[*workload][]*workload, do func(context.Context, *workload) error,
) error {
	done := map[*workload]chan struct{}{}
	for _, w := range all {
		done[w] = make(chan struct{})
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, w := range all {
		g.Go(func() error {
			for _, other := range after[w] {
				select {
				case <-done[other]:
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			if err := do(ctx, w); err != nil {
				return err
			}
			close(done[w])
			return nil
		})
	}
	return g.Wait()
}
