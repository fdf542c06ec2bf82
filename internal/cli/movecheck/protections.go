package movecheck

import (
	"cmp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/safeyaml"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
)

// survey finds the protections that routes have before the move.
type survey struct {
	*cluster
	report   *report
	routes   []*route
	policies []policy
	proxies  []*proxy
	// extensions has the custom objects of the programs that Wherry replaces.
	extensions []*object
	// used has the sources of the guards that were found.
	used map[string]bool
}

// checkProtections reports each protection of a route for which the input has no replacement.
func checkProtections(c *cluster, routes []*route, r *report) {
	s := &survey{
		cluster:    c,
		report:     r,
		routes:     routes,
		policies:   findPolicies(c, r),
		proxies:    findProxies(c, r),
		extensions: c.filter(func(o *object) bool { return o.pod == nil && programOf(o) != nil }),
		used:       map[string]bool{},
	}
	for _, rt := range routes {
		guards := s.guards(rt)
		for _, g := range guards {
			s.used[g.source] = true
			s.checkGuard(rt, g, guards)
		}
		s.checkController(rt)
		s.checkUnserved(rt)
		s.checkMissingClass(rt)
		s.checkTunnel(rt, guards)
		s.checkAuthServer(rt)
		s.checkPaths(rt)
		s.checkPrecedence(rt)
		s.checkEntryPoints(rt, guards)
		s.checkListenerPort(rt)
		s.listIfPublic(rt)
	}
	s.checkUnused()
	s.checkClasses()
	s.checkClientAddresses()
	s.checkTCPTunnels()
	s.checkIdentityHeaders()
	checkNetworkPolicies(c, routes, r)
	for _, p := range s.proxies {
		if secret := p.options["default-ssl-certificate"]; secret != "" && c.settings.Ingress.DefaultCertificate == "" {
			r.add(NeedsSetting, p, "has a default certificate; set ingress-default-certificate: %s", secret)
		}
	}
}

// checkGuard checks one of all the guards of a route.
func (s *survey) checkGuard(r *route, g guard, all []guard) {
	switch {
	case g.kind == filter:
		s.reportFilter(g)
	case g.path != "" && !s.isReplaced(r, g):
		s.report.add(Open, r, "has %s by %s; first add an Ingress with the same class and hosts, the path %s, the pathType "+
			`ImplementationSpecific, and the annotations %suse-regex: "true" and denylist-source-range: %s`, g.kind, g.source,
			s.closingPath(r, g.path), nginx, everybody)
	case !s.isReplaced(r, g):
		s.report.add(Open, r, "has %s by %s; first %s", g.kind, g.source, r.remedy(g))
	case g.kind == unknown && g.path == "" && !s.hasSpareProtections(r, all):
		s.report.add(Open, r, "has %s by %s, and its annotations replace only its other protections; first see whom that refuses, add "+
			"what is missing, and then remove it", g.kind, g.source)
	case g.isGuess:
		s.report.add(NotChecked, r, "has %s by %s; see yourself whether that also has an allow list, and put the headers that it sets "+
			"for the application into auth-response-headers, or clients can forge them", g.kind, g.source)
	case !g.isComparable():
		s.report.add(NotChecked, r, "has %s by %s; see yourself whether the replacement refuses the same requests", g.kind, g.source)
	}
}

// hasSpareProtections reports whether a route would have protections for its unknown guards, of kinds that no known guard needs as its
// replacement. Several unknown guards need two kinds, because they may be authentication and an allow list.
func (s *survey) hasSpareProtections(r *route, guards []guard) bool {
	unread := map[string]bool{}
	for _, g := range guards {
		if g.kind == unknown && g.path == "" {
			unread[g.source] = true
		}
	}
	spare := 0
	for _, kinds := range [][]guardKind{{login}, {allowList, private}, {certificate}} {
		isNeeded := slices.ContainsFunc(guards, func(g guard) bool { return slices.Contains(kinds, g.kind) })
		if !isNeeded && s.isReplaced(r, guard{kind: kinds[0]}) {
			spare++
		}
	}
	return spare >= min(len(unread), 2)
}

func (s *survey) reportFilter(g guard) {
	s.report.add(Ignored, g.source, "is %s, which Wherry does not have; do without it, or put a proxy with it in front", filter)
}

// hasMoved reports whether the route's class is already Wherry's, so that any controller in the input may be its former one.
func (r *route) hasMoved() bool {
	return slices.Contains([]string{routing.GatewayClass, routing.GatewayController, ingresses.Controller}, r.controller)
}

func (s *survey) guards(r *route) []guard {
	proxies := proxiesOf(s.proxies, r)
	services, pods := front(s.cluster, r, proxies)
	t := &traefik{objects: s.extensions, proxies: proxies, seen: map[*object]bool{}}
	list := slices.Concat(t.guards(r), s.annotationGuards(r), s.extensionGuards(r), s.parameterGuards(r), proxyGuards(r, proxies),
		t.entryPointGuards(r, s.routes))
	for _, p := range s.policies {
		if p.covers(r, pods) {
			list = append(list, p.guards(r)...)
		}
	}
	for _, pod := range pods {
		list = append(list, networkGuards(s.cluster, pod, r.port, proxies)...)
	}
	onLAN := slices.ContainsFunc(proxies, (*proxy).isOnLAN)
	for _, svc := range services {
		list = append(list, serviceGuards(svc.String(), svc.spec(), svc.Annotations)...)
		onLAN = onLAN || isOnLAN(svc.spec(), "ClusterIP")
	}
	if len(services) > 0 && !onLAN {
		list = append(list, guard{kind: private, source: services[0].String()})
	}
	return list
}

// annotationGuards reads the annotations that Wherry does not apply. The route answers 503 while it has them, and is open afterwards.
func (s *survey) annotationGuards(r *route) (list []guard) {
	for _, o := range append([]*object{r.object, r.gateway}, r.backends...) {
		if o != nil {
			list = append(list, unappliedAnnotations(o, anyKey)...)
		}
	}
	if r.resource == ingressResource { // Cilium can give each Ingress a Service, which gets its annotations
		list = append(list, serviceGuards("its annotation for a Service", nil, r.Annotations)...)
		if len(fixedAddresses(r.object)) > 0 || r.Annotations["ingress.cilium.io/loadbalancer-mode"] == "dedicated" {
			list = append(list, guard{kind: private, source: "a load balancer of its own"})
		}
	}
	for _, other := range s.routes {
		if other.resource == ingressResource && other.className == r.className && other.sharesHost(r) {
			forHost := "server-snippet auth-tls-" // nginx applies these to the host
			if other.Annotations["nginx.org/mergeable-ingress-type"] == "master" {
				forHost = anyKey
			}
			list = append(list, unappliedAnnotations(other.object, forHost)...)
		}
	}
	return list
}

// anyKey has words of which each key of a controller's annotation has one.
const anyKey = "/ ."

// unappliedAnnotations reads the annotations whose keys have one of some words. The compiler decides which might protect.
func unappliedAnnotations(o *object, words string) (list []guard) {
	for key, value := range o.Annotations {
		isResolved := strings.HasPrefix(key, "traefik.ingress.") && mentions(key, ".middlewares .tls.options")
		admitsAll := mentions(key, "/proxy-ssl- passthrough allow-http /auth-cache- /auth-keepalive /auth-always- enable-global-auth")
		if !isResolved && !admitsAll && mentions(key, words) && ingresses.IsUnappliedProtection(key, value) {
			list = append(list, settingGuards("the annotation "+key+" of "+o.String(), key, value)...)
		}
	}
	return list
}

func (o *object) extensionRefs() []any {
	return append(at(o.spec(), "rules.filters.extensionRef"), at(o.spec(), "rules.backendRefs.filters.extensionRef")...)
}

// extensionGuards reads the filters and objects of controllers other than Traefik.
func (s *survey) extensionGuards(r *route) (list []guard) {
	for _, ref := range r.extensionRefs() {
		switch o := s.follow(ref, r.Namespace); {
		case text(ref, "kind") == "Middleware":
		case o == nil:
			list = append(list, guard{kind: unknown, source: text(ref, "kind") + " " + text(ref, "name") + ", which was not read"})
		case o.Kind == "HTTPRouteFilter" && text(o.spec(), "directResponse.statusCode") < "400": // a code has three digits
		default:
			list = append(list, guardsOrUnknown(o.String(), o.Kind+encode(o.Content))...)
		}
	}
	if r.isForeign() && !mentions(r.group, "traefik istio") {
		list = append(list, guardsIn("its spec", encode(r.spec()))...)
		if has(r.spec(), "policies", "routes.policies") {
			list = append(list, guard{kind: unknown, source: "its policies"})
		}
	}
	if r.gateway != nil && has(r.gateway.spec(), "listeners.tls.frontendValidation") { // the API prunes this former field
		list = append(list, guard{kind: certificate, source: "tls.frontendValidation of " + r.gateway.String()})
	}
	if r.Kind == "VirtualService" && slices.ContainsFunc(at(r.spec(), "http"), mayRefuse) {
		list = append(list, guard{kind: unknown, source: "a rule that answers by itself, or matches more than the path"})
	}
	for _, g := range istioGateways(s.cluster, r) {
		if slices.Contains(texts(g.spec(), "servers.tls.mode"), "MUTUAL") {
			list = append(list, guard{kind: certificate, source: g.String()})
		}
	}
	for _, o := range s.extensions {
		if o.Kind == "KongClusterPlugin" && o.Labels["global"] == "true" {
			list = append(list, guardsIn(o.String(), text(o.Content, "plugin"))...)
		}
	}
	return list
}

// parameters returns the parameters of a route's class and Gateway.
func (c *cluster) parameters(rt *route, r *report) (list []*object) {
	holders := []*object{rt.class, rt.gateway}
	if rt.gateway != nil && rt.hasMoved() {
		holders = append(holders, c.byResource[gateways.Classes]...)
	}
	for _, o := range holders {
		if o == nil {
			continue
		}
		for _, ref := range slices.Concat(at(o.spec(), "parameters"), at(o.spec(), "parametersRef"), at(o.spec(), "*.parametersRef")) {
			if found := c.follow(ref, cmp.Or(o.Namespace, "default")); found != nil {
				list = append(list, found)
			} else {
				r.add(NotChecked, text(ref, "kind")+" "+text(ref, "name"), notInInput)
			}
		}
	}
	return list
}

func (s *survey) parameterGuards(r *route) (list []guard) {
	for _, o := range s.parameters(r, s.report) {
		source := o.String()
		service := serviceTemplate(o, s.report)
		mode := map[string]string{ciliumRangesPolicy: text(service, "loadBalancerSourceRangesPolicy")}
		switch {
		case has(service, "loadBalancerSourceRanges"):
			list = append(list, serviceGuards(source, service, mode)...)
		case o.Kind == "CiliumGatewayClassConfig": // it has a default for the policy, also without ranges
		case protections.LimitsClients(o.Content):
			list = append(list, guard{kind: allowList, source: source, atBalancer: true})
		case r.gateway == nil:
			list = append(list, guardsIn(source, encode(o.Content))...)
		}
		if !isOnLAN(service, "LoadBalancer") && !mentions(encode(o.Content), "hostnetwork hostport") {
			list = append(list, guard{kind: private, source: source})
		}
	}
	if r.gateway != nil && gatewayAnnotation(r.gateway, "networking.istio.io/service-type") == "ClusterIP" {
		list = append(list, guard{kind: private, source: r.gateway.String()})
	}
	return list
}

// serviceTemplate returns what parameters say about the spec of a Gateway's Service.
func serviceTemplate(o *object, r *report) (list []any) {
	for _, path := range []string{"*.kubernetes.envoyService", "*.kubernetes.envoyService.patch.value.spec", "*.service", "service"} {
		list = append(list, at(o.spec(), path)...)
	}
	var overlay any
	if safeyaml.UnmarshalStrict([]byte(text(o.Content, "data.service")), &overlay) != nil { // Istio's ConfigMap
		r.add(NotChecked, o, "its entry service is not plain YAML, and may limit the clients; correct or render it")
	}
	return append(list, at(overlay, "spec")...)
}

// checkController reports what the input lacks of the configuration of a route's controller.
func (s *survey) checkController(r *route) {
	isConfiguredByObjects := mentions(r.controller, "envoy cilium istio kgateway")
	isRead := slices.ContainsFunc(s.proxies, func(p *proxy) bool { return p.claims(r) || p.servesByDefault(r) })
	switch {
	case r.hasMoved():
	case r.gateway != nil && r.gateway.Content == nil: // parent has reported the Gateway itself
	case r.gateway != nil && r.class == nil && r.className != "istio":
		s.report.add(NotChecked, "the class of "+r.gateway.String(), notInInput)
	case !isRead && !isConfiguredByObjects:
		s.report.add(NotChecked, "the controller "+cmp.Or(r.controller, "of the default class"), "its own configuration was not read, "+
			"and may protect all its routes; add its class, workload, Service and ConfigMaps to the input, or look at them yourself")
	}
	for _, name := range texts(r.spec(), "gateways") {
		if name != "mesh" && s.named(istioGatewayResource, r.Namespace, name) == nil {
			s.report.add(NotChecked, "Istio's Gateway "+name, notInInput)
		}
	}
}

// proxyGuards reads the defaults in the ConfigMaps of nginx and HAProxy.
func proxyGuards(r *route, proxies []*proxy) (list []guard) {
	for _, p := range proxies {
		for key, value := range p.options {
			isDefault := mentions(key, "snippet source-range config-frontend config-backend") || isOneOf(key, `global-auth-url block-cidrs
				block-user-agents enable-modsecurity allow-list deny-list whitelist blacklist auth-type auth-url
				auth-secret client-ca oauth plugins`)
			isSwitch := isOneOf(key, "allow-snippet-annotations enable-snippets snippets snippets-filters disable-config-snippets")
			if isDefault && !isSwitch && value != "" && value != "false" && !r.overrides(key) {
				guards := settingGuards("the option "+key+" of "+p.String(), key, value)
				if key == "global-auth-url" {
					guards = withHeaders(guards, splitList(p.options["global-auth-response-headers"]))
				}
				list = append(list, guards...)
			}
		}
	}
	return list
}

// overrides reports whether an Ingress replaces a default of ingress-nginx.
func (r *route) overrides(option string) bool {
	switch option {
	case "global-auth-url":
		return r.Annotations[nginx+"enable-global-auth"] == "false"
	case "whitelist-source-range", "allowlist-source-range":
		return r.Annotations[nginx+"whitelist-source-range"]+r.Annotations[nginx+"allowlist-source-range"] != ""
	}
	return false
}

// checkUnused reports the protections whose routes the input lacks, as it does if they come from a chart.
func (s *survey) checkUnused() {
	for _, p := range s.policies {
		if s.used[p.String()] {
			p.checkTargets(s.cluster, s.report)
			continue
		}
		for _, g := range p.guards(&route{}) {
			if g.kind == filter {
				s.reportFilter(g)
			} else {
				s.report.add(Open, p, "is %s for routes or pods that were not found; add those to the input or, if it is for "+
					"traffic between pods, first write a NetworkPolicy", g.kind)
			}
		}
	}
	for _, o := range s.extensions {
		mayProtect := mentions(o.Kind, "middleware plugin envoyconfig filter") && len(guardsIn("", encode(o.Content))) > 0
		isPolicy := slices.ContainsFunc(s.policies, func(p policy) bool { return p.object == o })
		if mayProtect && !isPolicy && !s.used[o.String()] && !has(o.spec(), "chain", "headers") {
			s.report.add(NotChecked, o, "may protect routes that were not found; add those to the input, or look at it yourself")
		}
	}
}
