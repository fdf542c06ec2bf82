package ui

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/api/sites"
)

// addLinks gives applications the addresses of their Ingresses, routes and load balancers, and Compose services their published ports.
func (v *view) addLinks(ctx context.Context, namespace string, apps []*application) {
	kube := v.clients.Kube
	byService := sites.OfIngresses(list(ctx, v, kube.NetworkingV1().Ingresses(namespace).List, unfiltered).Items)
	v.addRouteAddresses(ctx, namespace, byService)
	services := list(ctx, v, kube.CoreV1().Services(namespace).List, unfiltered).Items
	published := v.publishedPorts(ctx, namespace)
	for _, a := range apps {
		a.Links = sites.Join(byService.Selecting(services, a.Namespace, a.podLabels), published[workloadKey{a.Kind, a.Namespace, a.Name}])
	}
}

type workloadKey struct{ kind, namespace, name string }

func (v *view) publishedPorts(ctx context.Context, namespace string) map[workloadKey][]sites.Address {
	if len(v.Status.GetProjects()) == 0 {
		return nil
	}
	published := map[workloadKey][]sites.Address{}
	ofProjects := metav1.ListOptions{LabelSelector: projects.ProjectLabel}
	for _, p := range list(ctx, v, v.clients.Kube.CoreV1().Pods(namespace).List, ofProjects).Items {
		if podstate.Active(&p) {
			kind, name := podstate.Workload(&p)
			key := workloadKey{kind, p.Namespace, name}
			published[key] = append(published[key], sites.Published(&p)...)
		}
	}
	return published
}
