package ui

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// address is where an application is reached.
type address struct {
	Text string
	// URL is empty unless the application speaks HTTP there.
	URL string
}

// addLinks gives applications the addresses of their Ingresses, routes and load balancers.
func (v *view) addLinks(ctx context.Context, namespace string, apps []*application) {
	byService := v.ingressAddresses(ctx, namespace)
	v.addRouteAddresses(ctx, namespace, byService)
	for _, s := range list(ctx, v, v.clients.Kube.CoreV1().Services(namespace).List, unfiltered).Items {
		if len(s.Spec.Selector) == 0 {
			continue
		}
		selector := labels.ValidatedSetSelector(s.Spec.Selector)
		name := types.NamespacedName{Namespace: s.Namespace, Name: s.Name}
		links := slices.Concat(byService[name], loadBalancerAddresses(&s))
		for _, a := range apps {
			if a.Namespace == s.Namespace && selector.Matches(a.podLabels) {
				a.addLinks(links)
			}
		}
	}
}

func (a *application) addLinks(links []address) {
	for _, link := range links {
		if !slices.Contains(a.Links, link) {
			a.Links = append(a.Links, link)
		}
	}
}

// loadBalancerAddresses returns the ports of a Service at its first external address.
func loadBalancerAddresses(s *corev1.Service) []address {
	external := s.Status.LoadBalancer.Ingress
	if len(external) == 0 {
		return nil
	}
	host := cmp.Or(external[0].IP, external[0].Hostname)
	var addresses []address
	for _, port := range s.Spec.Ports {
		a := address{Text: net.JoinHostPort(host, fmt.Sprint(port.Port))}
		if scheme := protocolOf(port); scheme == "http" || scheme == "https" {
			a.URL = scheme + "://" + a.Text
		}
		addresses = append(addresses, a)
	}
	return addresses
}

// protocolOf guesses the application protocol of a port.
func protocolOf(port corev1.ServicePort) string {
	switch port.Port {
	case 80, 8080:
		return "http"
	case 443:
		return "https"
	default:
		return ptr.Deref(port.AppProtocol, port.Name)
	}
}

// ingressAddresses returns the addresses of the Ingresses, by the Services behind them.
func (v *view) ingressAddresses(ctx context.Context, namespace string) map[types.NamespacedName][]address {
	byService := map[types.NamespacedName][]address{}
	client := v.clients.Kube.NetworkingV1().Ingresses(namespace)
	for _, ing := range list(ctx, v, client.List, unfiltered).Items {
		for _, rule := range ing.Spec.Rules {
			site := siteOf(&ing, rule.Host)
			if rule.HTTP == nil || site.Host == "" || strings.HasPrefix(site.Host, "*") {
				continue
			}
			for _, p := range rule.HTTP.Paths {
				if p.Backend.Service == nil {
					continue
				}
				site.Path = literalPrefix(p.Path)
				link := address{Text: strings.TrimSuffix(site.Host+site.Path, "/"), URL: site.String()}
				service := types.NamespacedName{Namespace: ing.Namespace, Name: p.Backend.Service.Name}
				byService[service] = append(byService[service], link)
			}
		}
	}
	return byService
}

// siteOf returns the scheme and the host of a rule. A rule without a host is reached at the Ingress's
// address.
func siteOf(ing *networkingv1.Ingress, host string) url.URL {
	external := ing.Status.LoadBalancer.Ingress
	switch {
	case host == "" && len(external) > 0:
		host = cmp.Or(external[0].IP, external[0].Hostname)
		if isIPv6 := strings.Contains(host, ":"); isIPv6 {
			host = "[" + host + "]"
		}
		return url.URL{Scheme: "http", Host: host}
	case len(ing.Spec.TLS) > 0:
		return url.URL{Scheme: "https", Host: host}
	default:
		return url.URL{Scheme: "http", Host: host}
	}
}

// literalPrefix returns a path up to where it becomes a regular expression.
func literalPrefix(path string) string {
	if i := strings.IndexAny(path, "([*"); i >= 0 {
		return path[:i]
	}
	return path
}
