package ingresses

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/routing"
)

// Connection is a port of a Service's pods that ingressd must reach for an Ingress or a route: a backend, or the server in auth-url.
type Connection struct {
	For     routing.Source
	Service *corev1.Service
	Port    intstr.IntOrString
	// ToProject means that the pods are a service of a Compose project.
	ToProject bool
}

// connectionSet collects the distinct connections of one build, in the order in which they are added.
type connectionSet struct {
	objects Objects
	list    []Connection
	known   map[Connection]bool
}

func (s *connectionSet) add(in *ingress, svc *corev1.Service, port corev1.ServicePort) {
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return
	}
	c := Connection{For: in.route.Source, Service: svc, Port: port.TargetPort}
	if c.Port == (intstr.IntOrString{}) {
		c.Port = intstr.FromInt32(port.Port)
	}
	if svc.Spec.Selector[projects.ServiceLabel] != "" {
		// Any tenant can label pods, but only an administrator can make a namespace a project's.
		c.ToProject = projects.HoldsProject(findNamespace(s.objects, svc.Namespace))
	}
	if !s.known[c] {
		s.known[c] = true
		s.list = append(s.list, c)
	}
}

// findNamespace returns a namespace, or an empty object.
func findNamespace(objects Objects, name string) *corev1.Namespace {
	if n, ok := objects.Lookup(api.Key{Resource: "namespaces", Name: name}).(*corev1.Namespace); ok {
		return n
	}
	return &corev1.Namespace{}
}

// hasAllPorts reports whether a Service is the name of a Compose service. It lists no port, because it stands for all ports.
func hasAllPorts(svc *corev1.Service) bool {
	return svc.Spec.ClusterIP == corev1.ClusterIPNone && len(svc.Spec.Ports) == 0 && svc.Spec.Selector[projects.ServiceLabel] != ""
}

// offeredToProject reports whether a Compose service offers the port in auth-url to other projects, and the Ingress belongs to a
// project. As for shared networks, only the namespace's label counts, which a tenant cannot set.
func offeredToProject(objects Objects, svc *corev1.Service, in *ingress) bool {
	entries := items(svc.Annotations[projects.AuthPortsAnnotation])
	isOfSameNetwork := func(p *networkingv1.NetworkPolicy) bool {
		return slices.ContainsFunc(entries, func(label string) bool {
			return strings.HasPrefix(label, projects.SharedLabelPrefix) && p.Spec.PodSelector.MatchLabels[label] != ""
		})
	}
	offered := slices.Contains(entries, strconv.Itoa(in.authPort)) || slices.ContainsFunc(objects.Policies(in.Namespace), isOfSameNetwork)
	return offered && findNamespace(objects, in.Namespace).Labels[projects.ProjectLabel] != ""
}
