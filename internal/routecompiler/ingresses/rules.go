package ingresses

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// translate resolves the references of a route's rules, and returns a candidate for each match that is served.
func (b *gatewayBuilder) translate(r *route, shared *routing.Route) []candidate {
	base := *shared
	if r.Protection != "" && base.Unavailable == "" {
		base.Unavailable = "the " + r.Protection + " protects the route and is not applied"
		b.problems.outage(r.ingress, reasonPolicy, "%s, so %s; %s", base.Unavailable, r.outageText(), replacePolicy)
	}
	if base.Unavailable != "" {
		r.Refusal = routes.Faultf(gatewayv1.RouteReasonUnsupportedValue, "%s", b.problems.firstOutage(r.ingress, base.Unavailable))
	}
	list := make([]candidate, 0, r.Spec.Matches)
	var invalid routes.Fault // the first
	valid := false
	for i := range r.Spec.Rules {
		rule := &r.Spec.Rules[i]
		template, fault := b.ruleRoute(r, rule, base)
		invalid = cmp.Or(invalid, fault)
		for j := range rule.Matches {
			m := &rule.Matches[j]
			out := template
			out.Path = m.Path
			out.Match = m.Type
			out.Conditions = m.Conditions
			c := candidate{Route: &out, match: m, from: r}
			if m.Broken == "" {
				valid = valid || !fault.Exists()
				list = append(list, c)
				continue
			}
			effect := "the match is dropped"
			if r.isProtected() || rule.Protects() {
				effect = "all requests that it might mean answer 503, since the route is protected"
				c.Route = unavailable(c.Route, m.Broken)
				list = append(list, c)
			}
			broken := routes.Faultf(gatewayv1.RouteReasonUnsupportedValue, "%s, so %s; correct it; the syntax is RE2", m.Broken, effect)
			invalid = cmp.Or(invalid, broken)
			b.problems.outage(r.ingress, broken.Reason, "%s", broken.Message)
		}
	}
	if !valid {
		r.Refusal = cmp.Or(r.Refusal, invalid)
	} else if invalid.Exists() {
		r.Partial = routes.Faultf(invalid.Reason, "Dropped Rule: %s", invalid.Message) // the standard demands these words
	}
	return list
}

// ruleRoute returns what the matches of a rule have in common, and the fault that makes the rule invalid. A reference that
// cannot be resolved is not such a fault.
func (b *gatewayBuilder) ruleRoute(r *route, rule *routes.Rule, out routing.Route) (routing.Route, routes.Fault) {
	fault := rule.Fault
	if rule.Auth != nil && out.ExternalAuth != nil {
		fault = cmp.Or(fault, routes.Faultf(gatewayv1.RouteReasonIncompatibleFilters, "a rule has the filter ExternalAuth and the "+
			"route has the annotation %sauth-url, so the rule's requests answer 500; keep one", nginx))
	}
	if fault.Exists() {
		b.problems.outage(r.ingress, fault.Reason, "%s", fault.Message)
		out.Invalid = fault.Message
		if fault.Reason == string(gatewayv1.RouteReasonInvalidKind) {
			r.Unresolved = cmp.Or(r.Unresolved, fault)
			return out, routes.Fault{}
		}
		return out, fault
	}
	out.Limits = rule.Limits
	out.Filters = b.filters(r, rule.Filters)
	effect := "its share of the requests answers 500"
	if r.routeKind != routes.HTTP && r.routeKind != routes.GRPC {
		effect = "its share of the connections is closed"
	}
	for _, backend := range rule.Backends {
		w := b.reference(r, backend.Ref, effect, backend.Weight > 0)
		w.Weight = backend.Weight
		w.Affinity = rule.Affinity
		w.Filters = b.filters(r, backend.Filters)
		if w.Weight > 0 {
			out.Backends = append(out.Backends, w)
		}
	}
	if rule.RefusesAll() {
		b.problems.add(r.ingress, reasonBackend, "a rule has no backend with a weight, so it refuses all that it matches; add one to "+
			"backendRefs, unless that is intended")
	}
	if a := rule.Auth; a != nil {
		w := b.reference(r, a.Ref, "the requests that it must authenticate answer 500", true)
		out.Invalid = w.Invalid
		out.ExternalAuth = &routing.ExternalAuth{ResponseHeaders: a.ResponseHeaders,
			Check: &routing.AuthCheck{Backend: w.Backend, Verify: w.Verify, PathPrefix: a.PathPrefix, RequestHeaders: a.RequestHeaders}}
	}
	return out, routes.Fault{}
}

func (b *gatewayBuilder) filters(r *route, f routes.Filters) *routing.Filters {
	if len(f.Mirrors) == 0 {
		return f.Static
	}
	out := valueOr(f.Static, routing.Filters{})
	for _, m := range f.Mirrors {
		if w := b.reference(r, m.Ref, "no request is mirrored to it", false); w.Invalid == "" && m.Numerator > 0 {
			out.Mirrors = append(out.Mirrors, routing.Mirror{Backend: w.Backend, Protocol: w.Protocol, Verify: w.Verify,
				Numerator: m.Numerator, Denominator: m.Denominator})
		}
	}
	return &out
}

// reference resolves a reference to a backend. effect says what happens if it is invalid, and outage whether requests then fail.
func (b *gatewayBuilder) reference(r *route, ref gatewayv1.BackendObjectReference, effect string, outage bool) routing.WeightedBackend {
	fail := func(f routes.Fault) routing.WeightedBackend {
		r.Unresolved = cmp.Or(r.Unresolved, f)
		b.problems.record(r.ingress, f.Reason, outage, "%s", f.Message)
		return routing.WeightedBackend{Invalid: "the backend is invalid: " + f.Reason}
	}
	key, fault := b.model.Service(r.Route, ref, effect)
	if fault.Exists() {
		return fail(fault)
	}
	service := networkingv1.IngressServiceBackend{Name: key.Name, Port: networkingv1.ServiceBackendPort{Number: *ref.Port}}
	target := b.backends.find(backendRef{from: r.Namespace, namespace: key.Namespace, IngressServiceBackend: service})
	if target.fault != "" {
		if target.remedy == createService {
			target.remedy = "create it in the namespace " + key.Namespace
		}
		return fail(routes.Faultf(gatewayv1.RouteReasonBackendNotFound, "%s, so %s; %s", target.fault, effect, target.remedy))
	}
	if len(r.places) > 0 {
		b.backends.connections.add(r.ingress, target.service, target.port)
	}
	w := routing.WeightedBackend{Target: routing.Target{Backend: target.key}}
	http2 := usesHTTP2(r.routeKind, target.port)
	if http2 {
		w.Protocol = routing.GRPC
	}
	policy := b.model.PolicyFor(key, target.port.Name)
	if policy == nil && sendsPlainHTTPToTLS(r, target.port) {
		b.problems.add(r.ingress, reasonBackend, "the port %d of the Service %s expects TLS, and gets plain HTTP; add a BackendTLSPolicy "+
			"with the server's certificate or its CA", target.port.Port, key.Name)
	}
	if policy == nil || r.routeKind == routes.TCP {
		return w
	}
	w.Verify = true
	w.Protocol = routing.HTTPS
	if http2 {
		w.Protocol = routing.GRPCS
	}
	// A backend without TLS answers 500, and an invalid policy has a Problem of its own.
	if backend := b.backends.byKey[target.key]; backend.TLS == nil && policy.Valid() {
		if !b.budget.reserve(r.Namespace, policy.Size()) {
			return fail(routes.Faultf(reasonLimit, "the BackendTLSPolicy %s is not applied, so %s: %s; remove some", policy.Object.Name,
				effect, tooLarge))
		}
		backend.TLS = policy.TLS()
	}
	return w
}

// usesHTTP2 reports whether a route of a kind speaks HTTP/2 to a Service's port.
func usesHTTP2(kind string, port corev1.ServicePort) bool {
	if kind != routes.HTTP {
		return kind == routes.GRPC
	}
	protocol := strings.ToLower(valueOr(port.AppProtocol, ""))
	return protocol == "kubernetes.io/h2c" || protocol == "grpc"
}

// sendsPlainHTTPToTLS reports whether a route cannot work with a Service's port that has no BackendTLSPolicy.
func sendsPlainHTTPToTLS(r *route, port corev1.ServicePort) bool {
	_, chosen := r.ingress.Annotations[nginx+"backend-protocol"]
	expectsTLS := slices.Contains([]string{"https", "kubernetes.io/wss"}, strings.ToLower(valueOr(port.AppProtocol, "")))
	return r.routeKind == routes.HTTP && expectsTLS && !chosen
}
