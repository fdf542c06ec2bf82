package deploy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api/sites"
)

// entrances has the objects that lead to a project's pods.
type entrances struct {
	services []corev1.Service
	hosts    sites.ByService
}

// readWithEntrances is readWorkloads with the objects for state.entrances.
func (p *stateStore) readWithEntrances(ctx context.Context) (*state, error) {
	return p.read(ctx, deploymentKind, jobKind, serviceKind, ingressKind)
}

func (s *state) entrances() (entrances, error) {
	var e entrances
	var ingresses []networkingv1.Ingress
	err := errors.Join(convert(s.ofKind(serviceKind), &e.services), convert(s.ofKind(ingressKind), &ingresses))
	e.hosts = sites.OfIngresses(ingresses)
	return e, err
}

// ofKind returns the fields of objects, sorted by name.
func (s *state) ofKind(kind string) (all []map[string]any) {
	for _, k := range slices.SortedFunc(maps.Keys(s.objects), func(a, b key) int { return cmp.Compare(a.name, b.name) }) {
		if k.kind == kind {
			all = append(all, s.objects[k].Object)
		}
	}
	return all
}

// urls returns where a browser reaches a pod.
func (e entrances) urls(pod *corev1.Pod) (urls []string) {
	for _, a := range sites.Join(e.hosts.Selecting(e.services, pod.Namespace, pod.Labels), sites.Published(pod)) {
		if a.URL != "" {
			urls = append(urls, a.URL)
		}
	}
	return urls
}

// outcome returns the containers of the services that the rollout has started.
func (p *rollout) outcome(ctx context.Context, services []string) (_ []Container, err error) {
	now := p.state
	if !p.unchanged || time.Since(p.readAt) > time.Second { // a pull or a question may have taken minutes
		if now, err = p.store.readWithEntrances(ctx); err != nil {
			return nil, err
		}
	}
	return p.describeAll(now, services)
}

// printOutcome prints the URLs of the started services, and warns of the containers that have crashed already.
func (p *rollout) printOutcome(ctx context.Context, services []string) {
	rows, err := p.outcome(ctx, services)
	if err != nil {
		p.out.warn("the services have started, but their URLs are unknown: %v", err)
	}
	var printed []string
	for _, row := range rows {
		if row.State == "restarting" {
			p.out.warn("container %s has exited (%d), and is restarted: see `wherry compose logs %s`", row.Name, row.ExitCode, row.Service)
		}
		for _, url := range row.URLs {
			if !slices.Contains(printed, url) { // replicas share their URLs
				printed = append(printed, url)
				p.out.printf(" Service %s  %s", row.Service, url)
			}
		}
	}
}
