// Package sites finds the addresses at which people reach an application, for the web page and for `wherry compose`.
package sites

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/projects"
)

// Address is where an application is reached.
type Address struct {
	Text string
	// URL is empty unless the application speaks HTTP there.
	URL string
}

// ByService has the addresses that lead to each Service.
type ByService map[types.NamespacedName][]Address

// OfIngresses returns the addresses of Ingresses.
func OfIngresses(all []networkingv1.Ingress) ByService {
	byService := ByService{}
	for _, ing := range all {
		for _, rule := range ing.Spec.Rules {
			site := siteOf(&ing, rule.Host)
			if rule.HTTP == nil || site.Host == "" || strings.HasPrefix(site.Host, "*") {
				continue
			}
			for _, p := range rule.HTTP.Paths {
				if p.Backend.Service == nil {
					continue
				}
				site.Path = LiteralPrefix(p.Path)
				link := Address{Text: strings.TrimSuffix(site.Host+site.Path, "/"), URL: site.String()}
				service := types.NamespacedName{Namespace: ing.Namespace, Name: p.Backend.Service.Name}
				byService[service] = append(byService[service], link)
			}
		}
	}
	return byService
}

// Selecting returns the addresses of the Services that select a pod, including those of their load balancers.
func (b ByService) Selecting(services []corev1.Service, namespace string, pod labels.Set) (all []Address) {
	for i := range services {
		s := &services[i]
		if s.Namespace == namespace && len(s.Spec.Selector) > 0 && labels.ValidatedSetSelector(s.Spec.Selector).Matches(pod) {
			all = Join(all, b[types.NamespacedName{Namespace: s.Namespace, Name: s.Name}], ofLoadBalancer(s))
		}
	}
	return all
}

// Join concatenates lists, and keeps each address once.
func Join(lists ...[]Address) (all []Address) {
	seen := map[Address]bool{}
	for _, a := range slices.Concat(lists...) {
		if !seen[a] {
			seen[a] = true
			all = append(all, a)
		}
	}
	return all
}

// Published returns the first host ports of a pod that has a node. A range may have thousands.
func Published(p *corev1.Pod) (all []Address) {
	const maxPorts = 20
	for _, c := range p.Spec.Containers {
		for _, port := range c.Ports {
			ip, err := netip.ParseAddr(port.HostIP)
			if err != nil || ip.IsUnspecified() {
				ip, err = netip.ParseAddr(p.Status.HostIP)
			}
			if err != nil || port.HostPort == 0 || len(all) == maxPorts {
				continue
			}
			a := Address{Text: netip.AddrPortFrom(ip.WithZone(""), uint16(port.HostPort)).String()}
			if scheme := publishedScheme(port.Protocol, port.ContainerPort); scheme != "" {
				a.URL = scheme + "://" + a.Text
			}
			all = Join(all, []Address{a})
		}
	}
	return all
}

// publishedScheme guesses the scheme of a container's port, or returns "". Compose files name no protocol, and most ports that they
// publish are for browsers.
func publishedScheme(protocol corev1.Protocol, port int32) string {
	if cmp.Or(protocol, corev1.ProtocolTCP) != corev1.ProtocolTCP {
		return ""
	}
	switch port {
	case 443, 8443, 9443:
		return "https"
	case 21, 22, 53, 139, 389, 445, 636, 853, 2222, 6881, 22000, 25565, 51413, // files, names, shells and games
		25, 110, 143, 465, 587, 993, 995, // mail
		1433, 1883, 3306, 5432, 5672, 6379, 8883, 9092, 11211, 27017: // databases and brokers
		return ""
	default:
		return "http"
	}
}

// ofLoadBalancer returns the ports of a Service at its first external address.
func ofLoadBalancer(s *corev1.Service) []Address {
	external := s.Status.LoadBalancer.Ingress
	if len(external) == 0 {
		return nil
	}
	host := cmp.Or(external[0].IP, external[0].Hostname)
	var addresses []Address
	for _, port := range s.Spec.Ports {
		a := Address{Text: net.JoinHostPort(host, fmt.Sprint(port.Port))}
		scheme := protocolOf(port)
		if s.Labels[projects.ProjectLabel] != "" {
			scheme = publishedScheme(port.Protocol, port.TargetPort.IntVal)
		}
		if scheme == "http" || scheme == "https" {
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

// LiteralPrefix returns a path up to where it becomes a regular expression.
func LiteralPrefix(path string) string {
	if i := strings.IndexAny(path, "([*"); i >= 0 {
		return path[:i]
	}
	return path
}
