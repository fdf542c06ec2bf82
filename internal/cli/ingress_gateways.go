package cli

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	gatewaysHeading = "NAMESPACE\tGATEWAY\tADDRESSES\tPORTS"
	routesHeading   = "NAMESPACE\tROUTE\tGATEWAY\tURL\tBACKEND\tREADY\tCERTIFICATE"
)

// gatewayRows returns a row for each Gateway that is in a namespace, or that a route of the namespace names.
func (t routeTable) gatewayRows(result ingresses.Result, namespace string) (rows [][]string) {
	named := map[api.Key]bool{}
	for _, a := range result.Attachments {
		named[a.Gateway] = named[a.Gateway] || a.Route.Namespace == namespace
	}
	for _, g := range result.Gateways {
		if !inNamespace(g.Namespace, namespace) && !named[api.Key{Resource: gateways.Gateways, Namespace: g.Namespace, Name: g.Name}] {
			continue
		}
		var addresses, ports []string
		service := api.Key{Resource: "services", Namespace: routing.Namespace, Name: gateways.ServiceName(g.Gateway)}
		if svc, ok := t.objects.Lookup(service).(*corev1.Service); ok {
			for _, in := range svc.Status.LoadBalancer.Ingress {
				addresses = append(addresses, in.IP)
			}
		}
		for _, port := range g.Ports {
			ports = append(ports, strconv.Itoa(int(port)))
		}
		none := fmt.Sprintf("none; see `wherry why gateway/%s -n %s`", g.Name, g.Namespace)
		rows = append(rows, []string{
			g.Namespace, g.Name, cmp.Or(strings.Join(addresses, ","), none), cmp.Or(strings.Join(ports, ","), "-"),
		})
	}
	slices.SortFunc(rows, slices.Compare)
	return rows
}

// listenerRows returns a row for each match of the routes of a namespace: by Gateway, port, listener and host, and then in
// the order in which requests are matched.
func (t routeTable) listenerRows(namespace string) (rows [][]string) {
	hostKeys := map[string][]string{} // by the key of their listener's AnyHost
	for _, key := range slices.Sorted(maps.Keys(t.Hosts)) {
		if host, onListener := routing.HostOf(key); onListener {
			listener := strings.TrimSuffix(key, host)
			hostKeys[listener] = append(hostKeys[listener], key)
		}
	}
	podPorts := slices.SortedFunc(maps.Keys(t.Ports), func(a, b uint16) int {
		p := t.Ports[a]
		q := t.Ports[b]
		return cmp.Or(cmp.Compare(p.Gateway.Namespace, q.Gateway.Namespace), cmp.Compare(p.Gateway.Name, q.Gateway.Name),
			cmp.Compare(p.Number, q.Number))
	})
	managed := ingresses.Managed(pointers(t.objects.managed))
	for _, podPort := range podPorts {
		port := t.Ports[podPort]
		for _, l := range port.Listeners {
			for _, key := range hostKeys[routing.HostKey(podPort, l.Hostname, routing.AnyHost)] {
				rows = append(rows, t.hostRows(port, l, key, namespace, managed)...)
			}
		}
	}
	return rows
}

// hostRows returns the rows of the host of a listener that has a key.
func (t routeTable) hostRows(
	port *routing.Port, l *routing.Listener, key, namespace string, managed map[string]*x509.Certificate,
) (rows [][]string) {
	host, _ := routing.HostOf(key)
	host = cmp.Or(host, l.Hostname, "*")
	for _, r := range t.Hosts[key].Routes {
		if !inNamespace(r.Source.Namespace, namespace) {
			continue
		}
		backends, ready := t.shares(r)
		if l.Unavailable != "" {
			ready = "its listener is down"
		}
		rows = append(rows, []string{
			r.Source.Namespace, strings.ToLower(r.Source.Kind) + "/" + r.Source.Name, port.Gateway.Namespace + "/" + port.Gateway.Name,
			listenerURL(l.Protocol, host, port.Number, r), backends, ready, t.listenerCertificate(l, t.Hosts[key], host, managed),
		})
	}
	return rows
}

func listenerURL(protocol routing.ListenerProtocol, host string, port uint16, r *routing.Route) string {
	switch {
	case protocol == routing.ListenerTCP:
		return fmt.Sprintf("tcp://%s:%d", host, port)
	case protocol != routing.ListenerHTTP && protocol != routing.ListenerHTTPS:
		return fmt.Sprintf("tls://%s:%d", host, port)
	case protocol == routing.ListenerHTTP && port != 80, protocol == routing.ListenerHTTPS && port != 443:
		host += ":" + strconv.Itoa(int(port))
	}
	return strings.ToLower(string(protocol)) + "://" + host + routePath(r) + conditionsText(r.Conditions)
}

// conditionsText names what a request needs besides its path. It omits the values, which may be secret.
func conditionsText(c *routing.Conditions) string {
	if c == nil {
		return ""
	}
	var parts []string
	if c.Method != "" {
		parts = append(parts, c.Method)
	}
	for _, header := range c.Headers {
		parts = append(parts, "header "+header.Name)
	}
	for _, parameter := range c.Query {
		parts = append(parts, "query "+parameter.Name)
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// shares returns the backends of a listener's route with their shares, and the number of ready endpoints of each.
func (t routeTable) shares(r *routing.Route) (backends, ready string) {
	total := 0
	for _, b := range r.Backends {
		total += b.Weight
	}
	status := func(code string) string {
		if r.Source.Kind == routes.TCP || r.Source.Kind == routes.TLS {
			return "closed"
		}
		return code
	}
	invalid := func(b routing.WeightedBackend) bool {
		backend := t.Backends[b.Backend]
		unverifiable := b.Verify && backend != nil && backend.TLS == nil
		return b.Invalid != "" || unverifiable
	}
	var names, counts []string
	for _, b := range r.Backends {
		name := cmp.Or(strings.TrimPrefix(b.Backend, r.Source.Namespace+"/"), "-")
		if len(r.Backends) > 1 {
			name += fmt.Sprintf(" %.4g%%", 100*float64(b.Weight)/float64(total))
		}
		count := "0"
		if invalid(b) {
			count = status("500")
		} else if backend := t.Backends[b.Backend]; backend != nil {
			count = strconv.Itoa(len(backend.Endpoints))
		}
		names = append(names, name)
		counts = append(counts, count)
	}
	backends = cmp.Or(strings.Join(names, ", "), "-")
	switch {
	case r.Unavailable != "":
		return backends, status("503") + ", see below"
	case r.Invalid != "":
		return backends, status("500") + ", see below"
	case r.Filters != nil && r.Filters.Redirect != nil:
		return redirectText(r.Filters.Redirect), "-"
	case len(r.Backends) == 0:
		return backends, status("500")
	case slices.ContainsFunc(r.Backends, invalid):
		return backends, strings.Join(counts, ", ") + ", see below"
	}
	return backends, strings.Join(counts, ", ")
}

// redirectText shows the parts of the URL that a redirect replaces.
func redirectText(r *routing.URLRedirect) string {
	target := r.Hostname
	if r.Scheme != "" {
		target = r.Scheme + "://" + target
	}
	if r.Port != 0 {
		target += ":" + strconv.Itoa(int(r.Port))
	}
	if r.Path != nil {
		target += *r.Path
	}
	return fmt.Sprintf("%d to %s", r.Code, cmp.Or(strings.TrimSuffix(target, "://"), "the same URL"))
}

// listenerCertificate describes the certificate that a listener shows for a name. See routing.Listener.KeyPairs.
func (t routeTable) listenerCertificate(l *routing.Listener, h *routing.Host, name string, managed map[string]*x509.Certificate) string {
	if l.Protocol != routing.ListenerHTTPS && l.Protocol != routing.ListenerTLS {
		return "-"
	}
	chosen := routing.Host{Managed: cmp.Or(h.Managed, l.Managed)}
	covers := func(key string) bool { return t.KeyPairs[key] != nil && t.KeyPairs[key].Covers(name) }
	if i := slices.IndexFunc(l.KeyPairs, covers); i >= 0 {
		chosen.KeyPair = l.KeyPairs[i]
	} else if chosen.Managed == "" && len(l.KeyPairs) > 0 {
		chosen.KeyPair = l.KeyPairs[0]
	}
	if l.Unavailable != "" {
		return "-"
	}
	return cmp.Or(t.certificate(&chosen, managed), "self-signed")
}
