package deploy

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
)

// Container is a row of `ps`. Its fields have Docker's names.
type Container struct {
	// ID is the name of the pod. A stopped service has none.
	ID                                     string
	Name, Image, Command, Project, Service string
	RunningFor                             string
	// State is created, running, restarting, removing or exited. Health is starting, healthy, unhealthy or empty.
	State, Health, Status string
	ExitCode              int
	Ports                 string
	// URLs says where a browser reaches the container.
	URLs []string `json:",omitempty"`

	pod *corev1.Pod
	// stopped is the workload of a service that has no pod left.
	stopped *workload
}

// Containers lists the containers of the named services, or of all services, by name.
func (p *Project) Containers(ctx context.Context, services []string) ([]Container, error) {
	s, err := p.store.readWithEntrances(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := p.describeAll(s, services)
	for i, row := range rows {
		rows[i].Status += p.watcher.lostNote(ctx, row.pod)
	}
	return rows, err
}

// describeAll is Containers for a state that has been read.
func (p *Project) describeAll(s *state, services []string) ([]Container, error) {
	entrances, err := s.entrances()
	if err != nil {
		return nil, err
	}
	balanced := p.loadBalancers(entrances.services)
	var rows []Container
	for _, w := range s.workloads {
		for i, service := range w.Services {
			all := instances(w, service, s.pods)
			for _, c := range all {
				row := p.describe(c, time.Now())
				if ports := balanced[w.GetName()]; len(ports) > 0 && i == 0 && row.State == "running" {
					row.Ports = strings.TrimSuffix(strings.Join(ports, ", ")+", "+row.Ports, ", ")
				}
				if i == 0 && row.State == "running" { // the first service has the network
					row.URLs = entrances.urls(c.pod)
				}
				rows = append(rows, row)
			}
			if len(all) == 0 && w.Replicas > 0 {
				rows = append(rows, p.describeWithoutPod(w, service))
			}
		}
	}
	for _, pod := range filter.Slice(s.pods, p.scope.isOneOff) {
		rows = append(rows, p.describe(p.scope.oneOffInstance(pod), time.Now()))
	}
	slices.SortFunc(rows, func(a, b Container) int { return cmp.Compare(a.Name, b.Name) })
	return filter.Slice(rows, func(c Container) bool { return len(services) == 0 || slices.Contains(services, c.Service) }), nil
}

func (p *Project) describeWithoutPod(w *workload, s service) Container {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: w.GetCreationTimestamp()}, Spec: w.template.Spec}
	row := p.describe(instance{service: s, pod: pod, index: 1}, time.Now())
	if w.stopped || w.ended() {
		row.State = "exited"
		row.Status = "Exited"
		row.stopped = w
	}
	return row
}

func (p *Project) describe(c instance, now time.Time) Container {
	since := func(t metav1.Time) string { return duration.HumanDuration(now.Sub(t.Time)) }
	spec := cmp.Or(container(&c.pod.Spec, c.Container), &corev1.Container{})
	row := Container{
		ID:         c.pod.Name,
		Name:       p.scope.containerName(c.service, c.index),
		Image:      spec.Image,
		Command:    strings.Join(slices.Concat(spec.Command, spec.Args), " "),
		Project:    p.Name,
		Service:    c.Name,
		RunningFor: since(c.pod.CreationTimestamp) + " ago",
		pod:        c.pod,
	}
	run := c.status.State.Running
	exit := c.exit()
	switch {
	case podstate.Terminating(c.pod):
		row.State = "removing"
		row.Status = "Stopping"
	case run != nil:
		row.State = "running"
		row.Health = c.health(spec, now.Sub(run.StartedAt.Time))
		row.Status = "Up " + since(run.StartedAt) + healthSuffixes[row.Health]
		if podstate.CrashLoops(c.status, now) {
			row.Status += fmt.Sprintf(" (keeps exiting with %d)", podstate.LastRun(c.status).ExitCode)
		}
		row.Ports = published(spec)
	case exit != nil:
		row.State = "restarting"
		verb := "Restarting"
		if c.isOver() {
			row.State = "exited"
			verb = "Exited"
		}
		row.ExitCode = int(exit.ExitCode)
		row.Status = fmt.Sprintf("%s (%d) %s ago", verb, exit.ExitCode, since(exit.FinishedAt))
		if obstacle := c.obstacle(); obstacle != "" {
			row.Status += ": " + obstacle
		}
	default:
		row.State = "created"
		row.Status = strings.TrimSuffix("Created: "+cmp.Or(c.pod.Status.Reason, c.delay()), ": ")
	}
	return row
}

var healthSuffixes = map[string]string{"starting": " (health: starting)", "healthy": " (healthy)", "unhealthy": " (unhealthy)"}

func (c instance) health(spec *corev1.Container, age time.Duration) string {
	switch {
	case spec.ReadinessProbe == nil:
		return ""
	case c.status.Ready:
		return "healthy"
	case age < c.Unhealthy && podstate.NeverReady(c.pod):
		return "starting"
	default:
		return "unhealthy"
	}
}

// PublishedAt returns the address at which a service publishes a port such as "80/tcp".
func (p *Project) PublishedAt(ctx context.Context, service, port string) (string, error) {
	rows, err := p.Containers(ctx, []string{service})
	if err != nil {
		return "", err
	}
	for _, row := range rows {
		for mapping := range strings.SplitSeq(row.Ports, ", ") {
			if address, ok := strings.CutSuffix(mapping, "->"+port); ok {
				return address, nil
			}
		}
	}
	return "", fmt.Errorf("no running container of service %q publishes port %s: `wherry compose ps` shows the ports", service, port)
}

func published(c *corev1.Container) string {
	var ports []string
	for _, port := range c.Ports {
		text := fmt.Sprintf("%d/%s", port.ContainerPort, strings.ToLower(string(port.Protocol)))
		if port.HostPort != 0 {
			text = net.JoinHostPort(cmp.Or(port.HostIP, "0.0.0.0"), strconv.Itoa(int(port.HostPort))) + "->" + text
		}
		ports = append(ports, text)
	}
	return strings.Join(ports, ", ")
}
