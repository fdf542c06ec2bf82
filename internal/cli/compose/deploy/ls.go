package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// Summary is a row of `ls`.
type Summary struct {
	Name, Status, ConfigFiles, Namespace, Node string
	Running                                    bool `json:"-"`
}

// List returns the projects in a namespace, or in all namespaces.
func List(ctx context.Context, kube kubernetes.Interface, namespace string) ([]Summary, error) {
	all, err := records(ctx, kube, namespace)
	if err != nil {
		return nil, err
	}
	pods, err := kube.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: projects.ProjectLabel})
	if err != nil {
		return nil, err
	}
	var rows []Summary
	for _, r := range all {
		counts := map[string]int{}
		for i := range pods.Items {
			if pod := &pods.Items[i]; pod.Namespace == r.namespace {
				counts[stateOf(pod, time.Now())]++
			}
		}
		var states []string
		for _, state := range slices.Sorted(maps.Keys(counts)) {
			states = append(states, fmt.Sprintf("%s(%d)", state, counts[state]))
		}
		rows = append(rows, Summary{
			Name:        r.Project,
			Status:      cmp.Or(strings.Join(states, ", "), "down"),
			ConfigFiles: strings.Join(r.Last.Files, ","),
			Namespace:   r.namespace,
			Node:        r.Node,
			Running:     counts["running"]+counts["restarting"]+counts["created"] > 0,
		})
	}
	return rows, nil
}

// stateOf returns Docker's word for the state of a pod. A crash loop is restarting, also in the moments in which it runs.
func stateOf(pod *corev1.Pod, now time.Time) string {
	restarts := func(status corev1.ContainerStatus) bool {
		c := instance{service: service{Container: status.Name}, pod: pod, status: status}
		return !c.isOver() && (status.State.Terminated != nil || podstate.CrashLoops(status, now))
	}
	switch {
	case podstate.Done(pod):
		return "exited"
	case slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), restarts):
		return "restarting"
	case pod.Status.Phase == corev1.PodRunning:
		return "running"
	default:
		return "created"
	}
}

// Match is a project, or one of its services.
type Match struct {
	Project, Namespace string
	// Command is `wherry compose` with the flags that select the project.
	Command *remedy.Remedy
	// Kind and Workload name the object that runs the service. They are empty for a project.
	Kind, Workload string
}

// Named returns the projects and the services with a name, in a namespace or in all namespaces.
func Named(ctx context.Context, kube kubernetes.Interface, namespace, name string) (named, services []Match, err error) {
	all, err := records(ctx, kube, namespace)
	if err != nil || len(all) == 0 {
		return nil, nil, err
	}
	ofProjects := metav1.ListOptions{LabelSelector: projects.ProjectLabel}
	deployments, err := kube.AppsV1().Deployments(namespace).List(ctx, ofProjects)
	if err != nil {
		return nil, nil, err
	}
	jobs, err := kube.BatchV1().Jobs(namespace).List(ctx, ofProjects)
	if err != nil {
		return nil, nil, err
	}
	hasName := func(d projects.Described) bool { return d.Name == name }
	for _, r := range all {
		match := Match{Project: r.Project, Namespace: r.namespace, Command: remedy.Compose(r.Project, r.namespace, !r.Named)}
		if r.Project == name {
			named = append(named, match)
		}
		add := func(kind string, workload metav1.ObjectMeta) {
			if workload.Namespace == r.namespace && slices.ContainsFunc(projects.ServicesOf(workload.Annotations), hasName) {
				match.Kind = kind
				match.Workload = workload.Name
				services = append(services, match)
			}
		}
		for _, d := range deployments.Items {
			add(deploymentKind, d.ObjectMeta)
		}
		for _, j := range jobs.Items {
			add(jobKind, j.ObjectMeta)
		}
	}
	return named, services, nil
}
