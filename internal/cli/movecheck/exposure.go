package movecheck

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
)

// The checks in this file find routes that lose no protection, and yet would get requests from more clients.

// hasWord reports whether a part of a name, between hyphens or the like, is one of some words.
func hasWord(name, words string) bool {
	parts := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return strings.ContainsRune("-_.", r) })
	return slices.ContainsFunc(parts, func(part string) bool { return isOneOf(part, words) })
}

// isPublic reports whether a class, a Gateway or an entry point has a usual name for facing the Internet.
func isPublic(name string) bool {
	return (mentions(name, "extern public outside internet") || hasWord(name, "ext wan")) && !isPrivate(name)
}

func isPrivate(name string) bool {
	return mentions(name, "internal private nonpublic vpn tailscale") || hasWord(name, "no non not int lan local")
}

// checkClasses reports the routes of an IngressClass that the address of another class, or of a public Gateway, would reach.
func (s *survey) checkClasses() {
	byEntrance := map[string][]string{}
	for _, class := range s.byResource[ingressClasses] { // also without routes, since the router may forward to its address
		if key := s.entrance(class); !staysInstalled(text(class.spec(), "controller")) {
			byEntrance[key] = append(byEntrance[key], class.Name)
		}
	}
	list := slices.DeleteFunc(slices.Clone(s.routes), func(r *route) bool { return r.gateway != nil })
	for _, r := range list {
		if key := s.entrance(r.class); r.className != "" && !slices.Contains(byEntrance[key], r.className) {
			byEntrance[key] = append(byEntrance[key], r.className)
		}
	}
	for _, r := range list {
		entrance := s.entrance(r.class)
		others := slices.DeleteFunc(slices.Clone(byEntrance[entrance]), func(name string) bool { return name == r.className })
		switch {
		case isPublic(r.className), s.isReplaced(r, guard{kind: private}):
		case isPublic(path.Base(entrance)):
			s.report.add(Open, r, "would be served on the public Gateway %s; first give it an IngressClass with another Gateway or an "+
				"address, or an allow list", entrance)
		case r.className != "" && len(others) > 0:
			s.report.add(Open, r, "its class %s would share an address with the class %s; first annotate the IngressClass %[1]s with "+
				"%[3]s: ADDRESS", r.className, slices.Min(others), support.AddressAnnotation)
		case slices.ContainsFunc(others, isPublic):
			s.report.add(Open, r, "has no class, and would share an address with a public class; first set spec.ingressClassName")
		}
	}
}

// listIfPublic names a route that would lead every client to an application. It does not ask why the route might be private now, so
// it also finds the reasons that no other check knows, such as the ports that a router forwards.
func (s *survey) listIfPublic(r *route) {
	switch {
	case r.isForeign(), len(r.backendNames) == 0, r.hasLogin(), r.demandsCertificate():
	case len(r.allowLists()) == 0:
		s.report.add(Public, r.String(), "would have neither authentication nor an allow list; if one of these is private now, "+
			"annotate it with %sallowlist-source-range", nginx)
	case !slices.ContainsFunc(r.allowLists(), guard.limitsIPv6):
		s.report.add(Public, r.String(), "would admit every IPv6 client; if one of these is private now, remove ::/0 from its allow list")
	case !slices.ContainsFunc(r.allowLists(), s.limitsTunnels):
		s.report.add(Public, r.String(), "would admit the visitors of any tunnel in the cluster that leads to its address; if one of "+
			"these is private now, annotate it with an %sallowlist-source-range that leaves out the pod network, by default %s",
			nginx, defaultPods)
	}
}

// limitsTunnels reports whether an allow list would refuse a tunnel's pod, or see its visitors. The check cannot recognize every tunnel.
func (s *survey) limitsTunnels(list guard) bool {
	if list.atBalancer {
		return false
	}
	pods := parseNetworks(defaultPods)
	return !within(pods, list.networks) || within(pods, s.settings.Ingress.TrustedProxies.Prefixes())
}

// checkUnserved reports an unprotected Ingress without a class that the present controllers ignore.
func (s *survey) checkUnserved(r *route) {
	if r.resource != ingressResource || r.className != "" || r.isProtected() {
		return
	}
	if len(s.proxies) > 0 && !slices.ContainsFunc(s.proxies, func(p *proxy) bool { return p.servesWithoutClass(r) }) {
		s.report.add(Open, r, "has no class, so no controller in the input serves it, but Wherry would; first delete it, or set "+
			"spec.ingressClassName")
	}
}

// checkMissingClass reports an Ingress that only its IngressClass keeps private, and that is served even while the IngressClass is missing.
func (s *survey) checkMissingClass(r *route) {
	if r.resource != ingressResource || r.class == nil || !ingresses.IsBuiltInClass(ingressClassOf(r.object)) {
		return
	}
	withoutClass := *r
	withoutClass.class = nil
	hasPrivateAddress := s.entrance(r.class) != s.entrance(nil) && !isPublic(r.className)
	losesAddress := hasPrivateAddress && !withoutClass.replaces(guard{kind: private})
	if !losesAddress && !withoutClass.admitsMoreThan(r) {
		return
	}
	remedy := "set spec.ingressClassName: " + r.className
	if ingresses.IsBuiltInClass(r.className) {
		remedy = "give the IngressClass another name, such as internal, and set that in spec.ingressClassName"
	}
	s.report.add(Open, r, "would be served without the address and the protections of its IngressClass whenever that is missing, as "+
		"during the first deployment; first %s", remedy)
}

// checkTunnel reports the lists of addresses that would see a tunnel instead of its clients.
func (s *survey) checkTunnel(r *route, guards []guard) {
	if len(s.settings.Ingress.TrustedProxies.Prefixes()) > 0 || len(r.annotated(allowNames+" "+denyName)) == 0 {
		return
	}
	byPolicy := r.gateway != nil && slices.ContainsFunc(s.extensions, detectsClients)
	byOthers := s.joinsOthers(r, guards) && s.hasTunnel()
	if byPolicy || byOthers || slices.ContainsFunc(proxiesOf(s.proxies, r), (*proxy).isBehindProxy) {
		s.report.add(Open, r, "its list of addresses would see the tunnel or proxy in front, and not the client; first put that proxy "+
			"into the setting ingress-trusted-proxies")
	}
}

// checkClientAddresses reports that a tunnel's visitors would appear to come from a private network. Unlike an allow list, the rules of
// an authentication server or an application are not known.
func (s *survey) checkClientAddresses() {
	trusted := s.settings.Ingress.TrustedProxies.Prefixes()
	if len(s.routes) == 0 || !s.hasTunnel() {
		return
	}
	if len(trusted) == 0 {
		s.report.add(NotChecked, "the tunnel or proxy in front", "authentication servers and applications would see its private address "+
			"instead of the client's, and may then skip authentication; put it into the setting ingress-trusted-proxies")
		return
	}
	for _, o := range s.filter(runsTunnel) {
		if !o.pod.Spec.HostNetwork && !within(parseNetworks(defaultPods), trusted) {
			s.report.add(NotChecked, o, "is a tunnel whose visitors may count as local; if it leads to the ingress, put the new cluster's "+
				"pod network, by default %s, into the setting ingress-trusted-proxies", defaultPods)
		}
	}
}

// checkTCPTunnels reports the signs of a tunnel or proxy that does not set X-Forwarded-For. Trusting it is no remedy, since its clients
// can then send that header themselves.
func (s *survey) checkTCPTunnels() {
	const consequence = "if the tunnel or proxy forwards only TCP and is in ingress-trusted-proxies, any client can pose as any address; " +
		"make it end TLS and set X-Forwarded-For, or leave it out of that setting and of all allow lists"
	const proxyProtocol = "expects the PROXY protocol, which Wherry does not support; " + consequence
	if len(s.routes) == 0 {
		return
	}
	for _, p := range s.proxies {
		if p.expectsProxyProtocol() {
			s.report.add(NotChecked, p, proxyProtocol)
		}
	}
	for _, o := range s.objects {
		switch {
		case tcpTunnels.container(o) != nil:
			s.report.add(NotChecked, o, "is a tunnel that may not set X-Forwarded-For; "+consequence)
		case enablesProxyProtocol(o):
			s.report.add(NotChecked, o, proxyProtocol)
		}
	}
}

// enablesProxyProtocol reports whether a policy of Envoy Gateway expects the PROXY protocol from clients.
func enablesProxyProtocol(o *object) bool {
	isOn := has(o.spec(), "proxyProtocol") || text(o.spec(), "enableProxyProtocol") == "true"
	return o.Kind == "ClientTrafficPolicy" && isOn
}

// defaultPods is the default of pod-cidr, which is not in the input.
const defaultPods = "10.244.0.0/16"

func runsTunnel(o *object) bool { return tunnels.container(o) != nil }

// detectsClients reports whether a policy takes the client's address from a proxy in front.
func detectsClients(o *object) bool {
	return has(o.spec(), "clientIPDetection", "proxyProtocol", "enableProxyProtocol")
}

// joinsOthers reports whether a route would get the clients of a Gateway, or of another class or entry point.
func (s *survey) joinsOthers(r *route, guards []guard) bool {
	if r.gateway != nil {
		return false
	}
	entrance := s.entrance(r.class)
	onGateway := strings.Contains(entrance, "/")
	return onGateway || hasPrivate(guards) || slices.ContainsFunc(s.routes, func(other *route) bool {
		return other.gateway == nil && other.className != r.className && s.entrance(other.class) == entrance
	})
}

func hasPrivate(guards []guard) bool {
	return slices.ContainsFunc(guards, func(g guard) bool { return g.kind == private })
}

// hasTunnel reports whether the input shows a tunnel or a proxy in front of any route.
func (s *survey) hasTunnel() bool {
	return slices.ContainsFunc(s.objects, runsTunnel) || slices.ContainsFunc(s.extensions, detectsClients) ||
		slices.ContainsFunc(s.proxies, (*proxy).isBehindProxy)
}

// checkEntryPoints reports an unprotected route that would get the clients of an entry point whose name does not say who they are.
// For example, a router may forward only port 443, and a tunnel may lead only to port 80.
func (s *survey) checkEntryPoints(r *route, guards []guard) {
	own := s.entryPointsOf(r)
	if !r.hasEntryPoints() || len(own) == 0 || slices.ContainsFunc(own, isPublic) {
		return
	}
	if hasPrivate(guards) || s.isReplaced(r, guard{kind: unknown}) { // it is reported already, or has some protection
		return
	}
	var others []string
	for _, other := range s.routes {
		if !other.hasEntryPoints() {
			continue
		}
		names := s.entryPointsOf(other)
		if len(names) == 0 {
			names = []string{"web", "websecure"}
		}
		if other.sharesHost(r) && other.hasPathsOf(r) {
			own = append(own, names...)
		} else {
			others = append(others, names...)
		}
	}
	slices.Sort(others)
	for _, name := range slices.Compact(others) {
		switch {
		case slices.ContainsFunc(own, func(n string) bool { return strings.EqualFold(n, name) }):
		case isPublic(name): // entryPointGuards has found it
		case isPrivate(name), isOneOf(name, "traefik metrics"):
		case onlyRedirects(name, proxiesOf(s.proxies, r)):
		case isOneOf(name, "web http") && !s.hasTunnel(): // Wherry redirects to HTTPS, except for a trusted proxy
		default:
			s.report.add(NotChecked, r.object, "not on Traefik's entry point %s, whose clients would get through on Wherry; if those "+
				"include the Internet, annotate each private route with %sallowlist-source-range, and put each public route on that "+
				"entry point", name, nginx)
		}
	}
}

// onlyRedirects reports whether an entry point of Traefik sends all its clients to another entry point.
func onlyRedirects(entryPoint string, proxies []*proxy) bool {
	key := "entrypoints." + strings.ToLower(entryPoint) + ".http.redirections.entrypoint."
	mayServe := func(p *proxy) bool { return p.options[key+"to"] == "" || p.options[key+"priority"] != "" }
	return len(proxies) > 0 && !slices.ContainsFunc(proxies, mayServe)
}

// hasPathsOf reports whether an Ingress or an IngressRoute serves all paths, or each path of another route.
func (r *route) hasPathsOf(other *route) bool {
	paths := r.paths()
	isMissing := func(path string) bool { return !slices.Contains(paths, path) }
	return slices.Contains(paths, "/") || !slices.ContainsFunc(other.paths(), isMissing)
}

// paths returns the paths of an Ingress. An IngressRoute's match stands for its paths, unless it names only hosts.
func (r *route) paths() (list []string) {
	for _, p := range at(r.spec(), "rules.http.paths") {
		list = append(list, cmp.Or(text(p, "path"), "/"))
	}
	for _, match := range texts(r.spec(), "routes.match") {
		rest := strings.ReplaceAll(traefikHosts().ReplaceAllString(match, ""), "PathPrefix(`/`)", "")
		list = append(list, cmp.Or(strings.Trim(rest, " &|()\n"), "/"))
	}
	if has(r.spec(), "defaultBackend") {
		list = append(list, "/")
	}
	return list
}

// entryPointsOf returns the entry points of an Ingress or an IngressRoute, or nil if it is on all.
func (s *survey) entryPointsOf(r *route) []string {
	if names := r.entryPoints(); len(names) > 0 {
		return names
	}
	t := &traefik{proxies: proxiesOf(s.proxies, r)}
	return t.defaultEntryPoints()
}

// hasEntryPoints reports whether the route may be one of Traefik's for HTTP that chooses entry points by name.
func (r *route) hasEntryPoints() bool {
	mayBeTraefiks := r.controller == "" || r.hasMoved() || mentions(r.controller, "traefik")
	return mayBeTraefiks && isOneOf(r.Kind, "Ingress IngressRoute")
}

// checkPaths reports the protected paths that would match less than before, and so leave requests to a less protected Ingress.
func (s *survey) checkPaths(r *route) {
	if r.resource != ingressResource {
		return
	}
	ofHost := slices.DeleteFunc(slices.Clone(s.routes), func(other *route) bool {
		return !s.isBeside(r, other) || !other.servesOneOf(r.hosts)
	})
	i := slices.IndexFunc(ofHost, func(other *route) bool { return other.sharesBackend(r) && other.admitsMoreThan(r) })
	if i < 0 {
		return
	}
	// Traefik compares a Prefix by characters. So does nginx, if any Ingress of the host has expressions.
	mayBeTraefiks := r.controller == "" || mentions(r.controller, "traefik")
	prefixByCharacters := mayBeTraefiks || slices.ContainsFunc(ofHost, (*route).hasExpressions)
	for _, p := range at(r.spec(), "rules.http.paths") {
		var narrows bool
		switch text(p, "pathType") {
		case "ImplementationSpecific":
			narrows = !r.hasExpressions()
		case "Prefix":
			narrows = prefixByCharacters
		}
		if value := text(p, "path"); narrows && value != "" && !strings.HasSuffix(value, "/") {
			s.report.add(Open, r, "its path %s would not match %[1]s.php, which %s serves with less protection; first give it the "+
				`pathType ImplementationSpecific and the annotation %suse-regex: "true"`, value, ofHost[i].object, nginx)
		}
	}
}

func (r *route) hasExpressions() bool {
	return r.Annotations[nginx+"use-regex"] == "true" || r.Annotations[nginx+"rewrite-target"] != ""
}
