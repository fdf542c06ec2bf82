package ingresses

import (
	"cmp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxSecrets limits the Secrets that are tried for one entry of spec.tls[].hosts.
const maxSecrets = 8

// ingress is what follows from an Ingress and from its namespace's regexpHosts. It is not modified after parse.
//
// A route of the Gateway API has an ingress too, so that both share the annotations, the owners of hosts and the problems. Its
// embedded Ingress has only the route's metadata, and must not leave the package.
type ingress struct {
	*networkingv1.Ingress
	// routeKind is empty for an Ingress. For a guard, it is the kind of the annotated object.
	routeKind string
	// retains has the hosts of a route, and the names in its spec that no listener accepts. A namespace keeps these too if they
	// are recorded for it, so that it loses no host while a Gateway is replaced.
	retains []string
	options
	rules []rule
	// hosts has the hosts of the rules, which may include AnyHost. The names in spec.tls follow if they are served by a
	// wildcard, a rule without a host, or the default backend.
	hosts []string
	// viaTLS has the wildcards, or AnyHost, whose rules serve names in spec.tls.
	viaTLS []string
	// secrets maps the names in spec.tls to the names of Secrets. AnyHost is the key of entries without hosts.
	secrets  map[string][]string
	pathSize int // the size of all paths
	findings findings
}

// parse takes the sorted hosts on which the Ingress's namespace uses regular expressions.
func parse(ing *networkingv1.Ingress, regexpHosts []string, classProtects bool) *ingress {
	in := &ingress{Ingress: ing}
	in.readAnnotations()
	in.classProtects = classProtects
	in.route.Source = routing.Source{APIVersion: "networking.k8s.io/v1", Kind: "Ingress", Namespace: ing.Namespace, Name: ing.Name,
		UID: string(ing.UID)}
	in.size += encodedSize(in.route, in.realm, in.authSecret, in.affinity.Cookie, in.affinity.Path)
	if in.isCanary {
		in.size += encodedSize(in.canary)
	}
	named := map[string]bool{}
	for _, r := range ing.Spec.Rules {
		if !named[r.Host] {
			named[r.Host] = true
			in.hosts = append(in.hosts, r.Host)
		}
		if r.HTTP != nil {
			_, hostUsesRegexps := slices.BinarySearch(regexpHosts, r.Host)
			for i := range r.HTTP.Paths {
				in.addRule(r.Host, &r.HTTP.Paths[i], hostUsesRegexps)
			}
		}
	}
	in.addRedirectRules()
	for _, r := range in.rules {
		in.pathSize += encodedSize(r.pattern, r.unavailable)
		if in.sticky {
			in.pathSize += encodedSize(r.pattern) // the path of the cookie
		}
	}
	if len(ing.Spec.Rules) == 0 {
		named[routing.AnyHost] = true
		in.hosts = []string{routing.AnyHost}
	}
	if !in.isCanary {
		in.readTLS(named)
	}
	return in
}

// kind names the object in messages.
func (in *ingress) kind() string { return cmp.Or(in.routeKind, "Ingress") }

// outageText returns the clause by which a message says that all requests are refused.
func (in *ingress) outageText() string {
	switch in.routeKind {
	case "":
		return "the Ingress's routes answer 503"
	case routes.HTTP, routes.GRPC:
		return "the route's requests answer 503"
	case routes.TCP, routes.TLS, routes.UDP:
		return "the route's connections are closed"
	}
	return "the routes that it protects answer 503"
}

// readTLS reads spec.tls. named has the hosts of the rules.
func (in *ingress) readTLS(named map[string]bool) {
	if len(in.Spec.TLS) == 0 {
		if in.managed {
			in.findings.add(reasonCertificate, "annotation %scertificates is ignored, since spec.tls is empty; list the hosts in "+
				"spec.tls, as in tls: [{hosts: [NAME]}]", wherry)
		}
		return
	}
	in.secrets = map[string][]string{}
	covering := map[string]bool{}
	for name := range named {
		covering[routing.WildcardOf(name)] = true
	}
	for _, t := range in.Spec.TLS {
		names := t.Hosts
		if len(names) == 0 {
			names = []string{routing.AnyHost}
		}
		for _, name := range names {
			list := in.secrets[name]
			if len(list) < maxSecrets && !slices.Contains(list, t.SecretName) {
				in.secrets[name] = append(list, t.SecretName)
			}
			switch {
			case len(list) > 0: // an earlier entry has the name
			case name == routing.AnyHost || named[name] || covering[name]: // the entry is for hosts of the rules
			case len(in.Spec.Rules) == 0:
				in.hosts = append(in.hosts, name)
			case named[routing.WildcardOf(name)]:
				in.hosts = append(in.hosts, name)
				in.viaTLS = append(in.viaTLS, routing.WildcardOf(name))
			case named[routing.AnyHost]:
				in.hosts = append(in.hosts, name)
				in.viaTLS = append(in.viaTLS, routing.AnyHost)
			default:
				in.findings.add(reasonCertificate, "spec.tls: this Ingress serves no certificate for %s, since none of its rules has "+
					"that host; add a rule, or remove the host", name)
			}
		}
	}
}

// usesCertManager reports whether the Ingress asks cert-manager for its certificates.
func (in *ingress) usesCertManager() bool {
	for key, value := range in.Annotations {
		asksForACME := key == "kubernetes.io/tls-acme" && value == "true"
		if asksForACME || strings.HasPrefix(key, "cert-manager.io/") {
			return true
		}
	}
	return false
}
