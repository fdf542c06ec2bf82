package movecheck

import (
	"cmp"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
)

// policy is an object that protects the Gateways, routes or pods that it names.
type policy struct {
	*object
	targets protections.Set
}

// findPolicies returns the policies for which the compiler closes routes, and those of other kinds that look like them.
func findPolicies(c *cluster, r *report) (list []policy) {
	for _, o := range c.objects {
		if parsed := parsePolicy(o, r); parsed != nil {
			p := policy{o, protections.Set{}}
			p.targets.Add(parsed)
			list = append(list, p)
		}
	}
	return list
}

// parsePolicy returns nil unless an object protects others.
func parsePolicy(o *object, r *report) *protections.Policy {
	known := slices.IndexFunc(protections.Kinds, func(k protections.Kind) bool { return k.Resource == o.resource })
	extendsIstio := strings.HasSuffix(o.group, "istio.io") && isOneOf(o.Kind, "EnvoyFilter WasmPlugin TrafficExtension")
	targetKinds := strings.Join(texts(o.spec(), "targetRef.kind", "targetRefs.kind", "targetSelectors.kind"), " ")
	if known < 0 && !extendsIstio && !mentions(targetKinds, "gateway route listenerset") {
		return nil
	}
	switch rules := policyRules(o); {
	case known >= 0:
		return protections.Kinds[known].Parse(o.Namespace, o.Name, o.Content)
	case mentions(rules, `.lua "lua`), abortsRequests(o): // these may refuse anybody
	case len(guardsIn("", rules)) == 0 && !mentions(o.Kind, "auth access security plugin"):
		r.add(NotChecked, o, "would have no effect on its routes; see yourself whether it refuses requests")
		return nil
	}
	for _, selector := range at(o.spec(), "workloadSelector.labels") {
		o.spec()["selector"] = map[string]any{"matchLabels": selector}
	}
	return protections.Other(o.Kind, strings.HasSuffix(o.group, "istio.io")).Parse(o.Namespace, o.Name, o.Content)
}

func abortsRequests(o *object) bool { return has(o.spec(), "faultInjection.abort") }

// checkTargets reports the targets that the input lacks. They may be there without a namespace, as in the output of `helm template`.
func (p policy) checkTargets(c *cluster, r *report) {
	for _, ref := range at(p.spec(), "targetRefs") {
		kind := text(ref, "kind")
		name := cmp.Or(text(ref, "namespace"), p.Namespace) + "/" + text(ref, "name")
		if !isOneOf(kind, "Service GatewayClass") && c.named(resourceOf(gatewayv1.GroupName, kind), "", name) == nil {
			r.add(NotChecked, kind+" "+name, "is a target of %s but was not read; add it to the input, with its namespace", p)
		}
	}
}

// policyRules returns a policy's spec without the names of its targets and of other sites.
func policyRules(o *object) string {
	spec := maps.Clone(o.spec())
	maps.DeleteFunc(spec, func(key string, _ any) bool { return mentions(key, "target selector cors") })
	return encode(spec)
}

// covers reports whether the policy applies to a route. proxies has the pods through which the route's requests pass.
func (p policy) covers(r *route, proxies []metav1.ObjectMeta) bool {
	subjects := []protections.Subject{{Kind: r.Kind, Object: r.object}}
	if r.gateway != nil {
		subjects = append(subjects, protections.Subject{Kind: r.owner.Kind, Object: r.owner, Section: r.listener},
			protections.Subject{Kind: r.gateway.Kind, Object: r.gateway, Section: r.listener})
	}
	for _, svc := range r.backends {
		subjects = append(subjects, protections.Subject{Kind: svc.Kind, Object: svc})
	}
	if strings.HasSuffix(p.group, "istio.io") { // Istio selects any pod in the way in which it selects a Gateway's pods
		for _, pod := range slices.Concat(r.pods, proxies) {
			subjects = append(subjects, protections.Subject{Kind: "Gateway", Object: &pod})
		}
	}
	return slices.ContainsFunc(subjects, func(s protections.Subject) bool {
		s.GatewayNamespace = cmp.Or(r.gateway, r.object).Namespace
		return p.targets.Of(s) != ""
	})
}

// guards returns what the policy demands of the requests for a route.
func (p policy) guards(r *route) []guard {
	source := p.String()
	if abortsRequests(p.object) {
		return append(guardsIn(source, policyRules(p.object)), guard{kind: unknown, source: source})
	}
	switch p.resource {
	case "securitypolicies.gateway.envoyproxy.io":
		return securityGuards(p.object)
	case "envoyextensionpolicies.gateway.envoyproxy.io":
		return envoyExtensionGuards(p.object)
	case "authorizationpolicies.security.istio.io":
		return istioGuards(p.object, r)
	case "requestauthentications.security.istio.io", "backendtrafficpolicies.gateway.envoyproxy.io": // they admit anonymous requests
		return []guard{{kind: filter, source: source}}
	}
	return guardsOrUnknown(source, policyRules(p.object))
}

// envoyExtensionGuards reads each extension of a policy alone, so that a known filter does not hide an unknown login.
func envoyExtensionGuards(o *object) (list []guard) {
	for field, extensions := range o.spec() {
		switch {
		case mentions(field, "target mergetype"):
		case field == "lua": // the words of a script do not say whom it refuses
			list = append(list, guard{kind: unknown, source: o.String()})
		default:
			for _, extension := range at(extensions, "") {
				list = append(list, guardsOrUnknown(o.String(), encode(extension))...)
			}
		}
	}
	return list
}

// securityGuards reads Envoy Gateway's SecurityPolicy.
func securityGuards(o *object) (list []guard) {
	source := o.String()
	spec := o.spec()
	if asksFilter(o) {
		list = append(list, guard{kind: filter, source: source})
	}
	if has(spec, "oidc", "jwt", "basicAuth", "apiKeyAuth") || has(spec, "extAuth") && !asksFilter(o) {
		headers := slices.DeleteFunc(texts(spec, "extAuth.http.headersToBackend"), isExpression) // objectHeaders has the wildcards
		list = append(list, guard{kind: login, source: source, headers: headers})
	}
	byAction := map[string][]string{}
	for _, rule := range at(spec, "authorization.rules") {
		action := text(rule, "action")
		byAction[action] = append(byAction[action], texts(rule, "principal.clientCIDRs", "principal.sourceCIDRs")...)
	}
	denied := slices.DeleteFunc(slices.Clone(byAction["Deny"]), func(network string) bool { return strings.HasSuffix(network, "/0") })
	deniesOthers := len(denied) < len(byAction["Deny"])
	byAddress := listGuards(denyList, source, denied...)
	if deniesOthers || text(spec, "authorization.defaultAction") != "Allow" {
		byAddress = append(byAddress, listGuards(allowList, source, byAction["Allow"]...)...)
	}
	list = append(list, byAddress...)
	hasOtherRules := has(spec, "authorization") && len(byAddress) == 0 && !has(spec, "jwt")
	if len(list) == 0 || hasOtherRules || slices.ContainsFunc(at(spec, "authorization.rules"), asksMoreThanAddress) {
		list = append(list, guard{kind: unknown, source: source})
	}
	return list
}

// asksFilter reports whether the external server of a SecurityPolicy is a filter, and no login.
func asksFilter(o *object) bool {
	return mentions(text(o.spec(), "extAuth.*.backendRefs.name", "extAuth.*.backendRef.name"), bouncers)
}

// asksMoreThanAddress reports whether a rule of a SecurityPolicy depends on headers, claims, methods or the like.
func asksMoreThanAddress(rule any) bool {
	return has(rule, "operation") || len(at(rule, "principal.*")) > len(texts(rule, "principal.clientCIDRs", "principal.sourceCIDRs"))
}

// istioGuards reads the rules of an AuthorizationPolicy that may apply to a route's hosts.
func istioGuards(o *object, r *route) (list []guard) {
	hosts := r.hosts
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	for _, host := range hosts {
		for _, g := range istioGuardsOf(o, host) {
			if !slices.ContainsFunc(list, func(other guard) bool { return reflect.DeepEqual(g, other) }) {
				list = append(list, g)
			}
		}
	}
	return list
}

// istioGuardsOf returns what an AuthorizationPolicy demands for one host. A public host says nothing about the route's other hosts.
func istioGuardsOf(o *object, host string) []guard {
	source := o.String()
	rules := slices.DeleteFunc(at(o.spec(), "rules"), func(rule any) bool { return !istioRuleApplies(rule, host) })
	switch action := cmp.Or(text(o.spec(), "action"), "ALLOW"); {
	case action == "ALLOW" && strings.HasPrefix(host, "*") && slices.ContainsFunc(rules, namesHosts):
		if slices.ContainsFunc(rules, func(rule any) bool { return isUnconditional(rule) && !namesHosts(rule) }) {
			return nil
		}
		return []guard{{kind: unknown, source: source}} // the wildcard's hosts differ
	case action == "ALLOW":
		return istioAllowGuards(source, rules)
	case action == "AUDIT", len(rules) == 0:
		return nil
	case action == "CUSTOM":
		return []guard{{kind: login, source: source}}
	}
	var list []guard
	for _, rule := range rules { // each refuses on its own
		list = append(list, istioDenyGuards(source, rule)...)
	}
	return list
}

func istioAllowGuards(source string, rules []any) []guard {
	if slices.ContainsFunc(rules, isUnconditional) {
		return nil
	}
	list := slices.Concat(listGuards(allowList, source, texts(rules, "from.source.ipBlocks", "from.source.remoteIpBlocks")...),
		listGuards(denyList, source, texts(rules, "from.source.notIpBlocks", "from.source.notRemoteIpBlocks")...))
	if namesPrincipals(rules) {
		list = append(list, guard{kind: login, source: source})
	}
	if len(list) == 0 || slices.ContainsFunc(rules, hasSeveralConditions) {
		list = append(list, guard{kind: unknown, source: source})
	}
	return list
}

// hasSeveralConditions reports whether a rule admits only requests that meet more than one condition besides their host. A list of
// networks or authentication would replace only one of them.
func hasSeveralConditions(rule any) bool {
	others := len(at(rule, "when"))
	if has(rule, "to.operation.paths", "to.operation.notPaths", "to.operation.methods", "to.operation.notMethods") {
		others++
	}
	return others > 1 || slices.ContainsFunc(at(rule, "from.source"), func(from any) bool {
		fields, _ := from.(map[string]any)
		return len(fields)+others > 1
	})
}

func namesHosts(rule any) bool { return has(rule, "to.operation.hosts", "to.operation.notHosts") }

func istioDenyGuards(source string, rule any) (list []guard) {
	for _, from := range at(rule, "from.source") { // each refuses on its own
		list = append(list, listGuards(allowList, source, texts(from, "notIpBlocks", "notRemoteIpBlocks")...)...)
		list = append(list, listGuards(denyList, source, texts(from, "ipBlocks", "remoteIpBlocks")...)...)
	}
	if namesPrincipals(rule) {
		list = append(list, guard{kind: login, source: source})
	}
	if len(list) == 0 || has(rule, "from.source.principals", "from.source.notPrincipals", "from.source.notNamespaces") {
		list = append(list, guard{kind: unknown, source: source})
	}
	return list
}

func namesPrincipals(rules any) bool {
	return mentions(encode(rules), "requestprincipals request.auth")
}

func isUnconditional(rule any) bool {
	onlyHosts := len(at(rule, "to.operation.*")) == len(texts(rule, "to.operation.hosts", "to.operation.notHosts"))
	return onlyHosts && !has(rule, "from", "when")
}

// istioRuleApplies reports whether a rule may apply to a host. A wildcard stands for unknown hosts.
func istioRuleApplies(rule any, host string) bool {
	matches := func(patterns []string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			pattern, _, _ = strings.Cut(strings.ToLower(pattern), ":")
			ok, err := path.Match(pattern, strings.ToLower(host))
			return ok || err != nil
		})
	}
	for _, operation := range at(rule, "to.operation") {
		hosts := texts(operation, "hosts")
		included := len(hosts) == 0 || strings.HasPrefix(host, "*") || matches(hosts)
		if included && !matches(texts(operation, "notHosts")) {
			return true
		}
	}
	return !has(rule, "to.operation")
}
