package deploy

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// scope knows which objects are a project's, and what its containers are called.
type scope struct {
	name, namespace string
	// command is the result of Config.Command.
	command string
}

func (p scope) label() string { return translate.ProjectLabelValue(p.name) }

// owns reports whether an object has the project's label.
func (p scope) owns(o metav1.Object) bool {
	return o.GetLabels()[projects.ProjectLabel] == p.label()
}

func (p scope) isOneOff(pod *corev1.Pod) bool {
	return p.owns(pod) && metav1.HasLabel(pod.ObjectMeta, runLabel)
}

func (p scope) isLeftover(pod *corev1.Pod, workloads []*workload) bool {
	onItsWayOut := metav1.GetControllerOfNoCopy(pod) != nil || pod.DeletionTimestamp != nil
	return p.owns(pod) && onItsWayOut && !slices.ContainsFunc(workloads, func(w *workload) bool { return w.controls(pod) })
}

func (p scope) oneOffInstance(pod *corev1.Pod) instance {
	s := service{Name: pod.Annotations[runAnnotation], Container: pod.Spec.Containers[0].Name, Alias: p.name + "-" + pod.Name}
	return instance{service: s, pod: pod, index: 1, status: containerStatus(pod, s.Container)}
}

// containerName returns the name that Docker gives a container.
func (p scope) containerName(s service, index int) string {
	return cmp.Or(s.Alias, p.name+"-"+s.shortName(index))
}

// Command returns `wherry compose` with the flags that select the project in any directory.
func (c Config) Command() string {
	words := []string{"wherry", "compose", "-p", c.Name}
	if c.Named {
		words = append(words, "-n", c.Namespace)
	}
	return translate.ShellLine(words...)
}
