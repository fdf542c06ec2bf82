package deploy

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/sites"
)

// entrances has the objects that lead to a project's pods.
type entrances struct {
	services []corev1.Service
	hosts    sites.ByService
}

// readEntrances returns entrances that are complete when g has succeeded.
func (p *stateStore) readEntrances(ctx context.Context, g *errgroup.Group) *entrances {
	e := &entrances{}
	g.Go(func() error {
		list, err := p.kube.CoreV1().Services(p.scope.namespace).List(ctx, metav1.ListOptions{})
		if err == nil {
			e.services = list.Items
		}
		return err
	})
	g.Go(func() error {
		list, err := p.kube.NetworkingV1().Ingresses(p.scope.namespace).List(ctx, metav1.ListOptions{})
		if err == nil {
			e.hosts = sites.OfIngresses(list.Items)
		}
		return err
	})
	return e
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

// printOutcome prints the URLs of workloads that Up has started, and warns of the containers that have crashed already.
func (p *Project) printOutcome(ctx context.Context, started []*workload) {
	var g errgroup.Group
	entrances := p.store.readEntrances(ctx, &g)
	pods, err := p.store.readPods(ctx)
	if err := cmp.Or(err, g.Wait()); err != nil {
		p.out.warn("the services have started, but their URLs are unknown: %v", err)
		return
	}
	var printed []string
	for _, row := range p.describeAll(started, pods, entrances) {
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
