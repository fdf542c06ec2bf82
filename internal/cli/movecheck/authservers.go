package movecheck

import (
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// urlHost matches the start of a URL, with the host as its group. url.Parse refuses some variables that auth-url may have.
var urlHost = lazyregexp.New(`://(?:[^/?@]*@)?([^/?:]+)`)

// hostOf returns the host of a URL in lower case, or "".
func hostOf(url string) string {
	match := urlHost().FindStringSubmatch(url)
	if match == nil {
		return ""
	}
	return strings.ToLower(match[1])
}

// checkAuthServer reports a route whose authentication server is itself behind the ingress. Other proxies can be told to pass on the
// X-Forwarded-* headers of their own requests, but ingressd replaces them.
// It also reports a server whose name only the former proxy could resolve.
func (s *survey) checkAuthServer(r *route) {
	for _, url := range r.annotated("auth-url") {
		if host := hostOf(url); isShortName(host) {
			s.report.add(CannotRun, r.String(), "its auth-url names a Service without its namespace; "+
				"replace only the host %s with %[1]s%s", host, inNamespace)
		}
	}
	if !r.isForeign() && slices.ContainsFunc(r.annotated("auth-url"), s.leadsToIngress) {
		s.report.add(NotChecked, r.String(), "its auth-url leads through the ingress, so the server would see its own host and a "+
			"private address, and may then skip authentication; name the server's Service instead, as in http://NAME.NAMESPACE.svc/PATH")
	}
}

// inNamespace completes the name of a Service.
const inNamespace = ".NAMESPACE.svc"

// isShortName reports whether a host is a single label, and not a variable or an IPv6 address.
func isShortName(host string) bool { return host != "" && !strings.ContainsAny(host, ".$[:") }

// leadsToIngress reports whether a URL has the request's own host, or a host that a route names.
func (s *survey) leadsToIngress(url string) bool {
	host := hostOf(url)
	if host == "" {
		return false
	}
	namesHost := func(r *route) bool { return len(r.hosts) > 0 && r.servesOneOf([]string{host}) }
	return mentions(host, "$host ${host}") || slices.ContainsFunc(s.routes, namesHost)
}

// bouncers has parts of the names of the servers that enforce CrowdSec's bans.
const bouncers = "crowdsec bouncer"

// isFilterServer reports whether a URL is that of a bouncer or of Anubis. These are asked like an authentication server, but admit
// anybody who behaves.
func isFilterServer(url string) bool {
	return mentions(hostOf(url), bouncers) || strings.Contains(url, "/cmd/anubis/")
}

// serverGuard returns the guard of a proxy that asks a server about each request.
func serverGuard(source, url string) guard {
	if isFilterServer(url) {
		return guard{kind: filter, source: source}
	}
	return guard{kind: login, source: source, server: url}
}
