package deploy

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/sites"
)

// entrances has the objects that lead to a project's pods.
type entrances struct {
	services []corev1.Service
	hosts    sites.ByService
}

func (p *stateStore) readEntrances(ctx context.Context) (entrances, error) {
	services, err := p.kube.CoreV1().Services(p.scope.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return entrances{}, err
	}
	ingresses, err := p.kube.NetworkingV1().Ingresses(p.scope.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return entrances{}, err
	}
	return entrances{services: services.Items, hosts: sites.OfIngresses(ingresses.Items)}, nil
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

// PrintOutcome prints the URLs of services that Up has started, and warns of the containers that have crashed already.
func (p *Project) PrintOutcome(ctx context.Context, services []string) {
	rows, err := p.Containers(ctx, services)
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
