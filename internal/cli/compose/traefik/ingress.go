package traefik

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// closeShadowed closes the routes to which an Ingress would send requests that Traefik sends to a protected route. Traefik
// chooses by priority, and an Ingress by host and then by the length of the path.
func closeShadowed(routes []*Route) {
	protected := slices.DeleteFunc(slices.Clone(routes), func(r *Route) bool { return !r.protected() })
	for _, p := range protected {
		for _, r := range routes {
			alike := len(p.closed) == 0 && slices.Equal(p.allow, r.allow) && slices.Equal(p.Users, r.Users) && p.auth == r.auth
			otherScheme := p.onlyHTTP() && r.onlyHTTPS()
			traefikAgrees := r.priority > p.priority || otherScheme // Traefik sends these requests to r too
			if r == p || alike || traefikAgrees {
				continue
			}
			for _, m := range r.matches {
				if slices.ContainsFunc(p.matches, m.takesFrom) {
					r.close("it would get requests that Traefik sends to the router %s", p.Name)
				}
			}
		}
	}
}

func (r *Route) onlyHTTP() bool  { return r.http && !r.https }
func (r *Route) onlyHTTPS() bool { return r.https && !r.http }

// served reports whether an Ingress has the match. A 503 for all unknown hosts would affect other projects.
func (m match) served() bool { return m.host != "" || m.unsupported == "" }

func (m match) sameRequests(other match) bool {
	return m.host == other.host && m.path == other.path && m.exact == other.exact
}

// takesFrom reports whether an Ingress prefers m for some requests that other matches too.
func (m match) takesFrom(other match) bool {
	if _, overlap := intersect(m, other); !overlap || !m.served() {
		return false
	}
	if m.host != other.host || !other.served() {
		return other.host == ""
	}
	return other.coversPath(m) && !m.sameRequests(other)
}

// dropDuplicates leaves each match to one route, as an Ingress has one route for both HTTP and HTTPS. A router for HTTPS wins
// over one for HTTP, whose requests it redirects; otherwise the stricter router wins.
func dropDuplicates(routes []*Route) {
	for _, r := range routes {
		r.matches = slices.DeleteFunc(r.matches, func(m match) bool { return !m.served() })
	}
	ranked := slices.Clone(routes)
	slices.SortStableFunc(ranked, func(a, b *Route) int {
		return cmp.Or(trueFirst(!a.onlyHTTP(), !b.onlyHTTP()), trueFirst(len(a.closed) > 0, len(b.closed) > 0),
			trueFirst(a.protected(), b.protected()), cmp.Compare(b.priority, a.priority))
	})
	owners := map[match]*Route{}
	for _, r := range ranked {
		var own []match
		for _, m := range r.matches {
			key := match{host: m.host, path: m.path, exact: m.exact}
			owner := owners[key]
			guardsHTTP := r.onlyHTTP() && (r.redirect || r.protected())
			switch {
			case owner == nil:
				owners[key] = r
				own = append(own, m)
			case owner != r && guardsHTTP: // an owner for HTTPS must not answer the plain requests that r would have stopped
				owner.redirect = owner.redirect || owner.https
			}
		}
		r.matches = own
	}
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

const (
	nginx = "nginx.ingress.kubernetes.io/"
	// blocked is the annotation for which the ingress answers 503. `wherry status` shows its value.
	blocked = "wherry.dev/blocked"
)

// HTTPSRoute returns the route that serves all of a host over HTTPS. With tls, the container's port speaks HTTPS too.
func HTTPSRoute(container, host string, port int32, tls bool) *Route {
	r := &Route{Container: container, Name: host, Backend: container, Port: port, matches: []match{{host: host, path: "/"}}, https: true}
	if tls {
		r.scheme = "https"
	}
	return r
}

// HasHost reports whether the route names a host.
func (r *Route) HasHost(host string) bool {
	return slices.ContainsFunc(r.matches, func(m match) bool { return m.host == host })
}

// Ingress returns the route as an Ingress without a name. service names the Service that has r.Port, and secret the Secret
// that has r.Users under the key "auth".
func (r *Route) Ingress(service, secret string) *networkingv1.Ingress {
	in := &networkingv1.Ingress{
		TypeMeta:   metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "Ingress"},
		ObjectMeta: metav1.ObjectMeta{Annotations: r.annotations(secret)},
	}
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{
		Name: service,
		Port: networkingv1.ServiceBackendPort{Number: r.Port},
	}}
	if len(r.closed) > 0 { // no Service has this port, so the route answers 503 even without its annotation
		backend.Service.Port = networkingv1.ServiceBackendPort{Name: "closed"}
	}
	var hosts []string
	for _, m := range r.matches {
		path := networkingv1.HTTPIngressPath{Path: m.path, PathType: new(networkingv1.PathTypePrefix), Backend: backend}
		switch {
		case m.exact:
			path.PathType = new(networkingv1.PathTypeExact)
		case r.protected() && !strings.HasSuffix(m.path, "/"):
			// Traefik's prefix /admin also protects /admin.php, which the type Prefix would leave to another route.
			path.Path = regexp.QuoteMeta(m.path)
			path.PathType = new(networkingv1.PathTypeImplementationSpecific)
			in.Annotations[nginx+"use-regex"] = "true"
		}
		if !slices.Contains(hosts, m.host) {
			hosts = append(hosts, m.host)
			rule := networkingv1.IngressRule{Host: m.host}
			rule.HTTP = &networkingv1.HTTPIngressRuleValue{}
			in.Spec.Rules = append(in.Spec.Rules, rule)
		}
		http := in.Spec.Rules[slices.Index(hosts, m.host)].HTTP
		http.Paths = append(http.Paths, path)
	}
	hosts = slices.DeleteFunc(hosts, func(host string) bool { return host == "" })
	if r.https && len(hosts) > 0 {
		in.Spec.TLS = []networkingv1.IngressTLS{{Hosts: hosts}}
		in.Annotations["wherry.dev/certificates"] = "true"
	}
	return in
}

func (r *Route) annotations(secret string) map[string]string {
	a := map[string]string{}
	if len(r.closed) > 0 {
		a[blocked] = "Traefik's router " + r.Name + " cannot be served: " + strings.Join(r.closed, ", and ")
		return a
	}
	if r.redirect || r.onlyHTTPS() {
		a[nginx+"force-ssl-redirect"] = "true"
	} else if r.https {
		a[nginx+"ssl-redirect"] = "false"
	}
	if len(r.allow) > 0 {
		a[nginx+"allowlist-source-range"] = strings.Join(r.allow, ",")
	}
	if len(r.Users) > 0 {
		a[nginx+"auth-type"] = "basic"
		a[nginx+"auth-secret"] = secret
	}
	if r.realm != "" {
		a[nginx+"auth-realm"] = r.realm
	}
	if r.auth.url != "" {
		a[nginx+"auth-url"] = r.auth.url
		a["wherry.dev/auth-forward"] = "true"
	}
	if r.auth.headers != "" {
		a[nginx+"auth-response-headers"] = r.auth.headers
	}
	switch r.scheme {
	case "https":
		a[nginx+"backend-protocol"] = "HTTPS"
	case "h2c":
		a[nginx+"backend-protocol"] = "GRPC"
	}
	return a
}
