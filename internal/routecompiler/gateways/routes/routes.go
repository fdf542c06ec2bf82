// Package routes translates the spec of a route of the Gateway API into the terms of package routing. It reads no other
// object, so references stay unresolved. Missing fields have the defaults of the newest definitions.
package routes

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/routing"
)

// The kinds of routes.
const (
	HTTP = "HTTPRoute"
	GRPC = "GRPCRoute"
	TLS  = "TLSRoute"
	TCP  = "TCPRoute"
	UDP  = "UDPRoute"
)

const (
	maxRetries = 10
	// referenceSize covers a resolved reference to a backend in JSON.
	referenceSize = 384
)

// Spec is a translated route. It is not modified after Parse.
type Spec struct {
	Parents []gatewayv1.ParentReference
	// Hostnames has routing.AnyHost if the route names no host.
	Hostnames []string
	// Rules has one rule, with one match, for a route of connections.
	Rules []Rule
	// References has all references to backends, also those of filters.
	References []gatewayv1.BackendObjectReference
	// Notices says what is ignored, and the remedy.
	Notices []string
	// Matches is the number of matches. Size is what they, with their rules' filters and backends, add to each host.
	Matches, Size int
}

// Rule says what happens to the requests of its matches.
type Rule struct {
	Matches  []Match
	Filters  Filters
	Backends []Backend
	Auth     *Auth
	Limits   *routing.Limits
	Affinity *routing.Affinity
	// Fault makes the rule answer 500.
	Fault Fault
}

// Backend is a backend with a weight, which may be 0.
type Backend struct {
	Ref     gatewayv1.BackendObjectReference
	Weight  int
	Filters Filters
}

// Fault is a reason of the Gateway API, and a message with the effect and the remedy. The zero value means no fault.
type Fault struct{ Reason, Message string }

// Faultf returns a Fault.
func Faultf[R ~string](reason R, format string, args ...any) Fault {
	return Fault{string(reason), fmt.Sprintf(format, args...)}
}

// Exists reports whether f is a fault.
func (f Fault) Exists() bool { return f.Reason != "" }

// Decode converts decoded JSON into a type of the Gateway API. It fills in what it can, even if it returns an error.
// An unknown field is an error.
func Decode(value, into any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	unknown, err := kjson.UnmarshalStrict(data, into)
	if len(unknown) > 0 {
		return unknown[0]
	}
	return err
}

// Protects reports whether a rule refuses some requests, or might be meant to.
func (r *Rule) Protects() bool { return r.Auth != nil || r.Fault.Exists() || r.RefusesAll() }

// RefusesAll reports whether a rule has neither a backend with a weight nor a redirect.
func (r *Rule) RefusesAll() bool {
	redirects := r.Filters.Static != nil && r.Filters.Static.Redirect != nil
	return !redirects && !slices.ContainsFunc(r.Backends, func(b Backend) bool { return b.Weight > 0 })
}

// parser has the state of one call of Parse.
type parser struct {
	Spec
	id          string
	field       string // of the current rule
	expressions int    // the memory of all compiled expressions
}

// Parse translates the spec of a route. id distinguishes the route's cookies from those of other routes.
func Parse(kind, id string, spec any) *Spec {
	p := &parser{id: id}
	var err error
	switch kind {
	case HTTP:
		err = p.readHTTP(spec)
	case GRPC:
		err = p.readGRPC(spec)
	default:
		err = p.readStream(spec)
	}
	for i := range p.Rules {
		r := &p.Rules[i]
		if err != nil {
			r.Fault = Faultf(gatewayv1.RouteReasonUnsupportedValue, "spec: %.200q is not understood and might protect the "+
				"application, so the route's requests answer 500; replace the field, "+
				"remove it if it protects nothing, or upgrade Wherry", err.Error())
		}
		size := r.size()
		for _, m := range r.Matches {
			p.Size += size + len(m.Key) + encodedSize(m.Broken)
		}
		p.Matches += len(r.Matches)
		p.References = append(p.References, r.references()...)
	}
	p.Size += p.expressions
	return &p.Spec
}

func (r *Rule) references() (list []gatewayv1.BackendObjectReference) {
	mirrors := slices.Clone(r.Filters.Mirrors)
	for _, b := range r.Backends {
		list = append(list, b.Ref)
		mirrors = append(mirrors, b.Filters.Mirrors...)
	}
	for _, m := range mirrors {
		list = append(list, m.Ref)
	}
	if r.Auth != nil {
		list = append(list, r.Auth.Ref)
	}
	return list
}

func (r *Rule) size() int {
	size := encodedSize(r.Filters.Static, r.Auth, r.Limits, r.Fault) + len(r.Filters.Mirrors)*referenceSize
	for _, b := range r.Backends {
		size += encodedSize(b.Ref.Name, b.Filters.Static, r.Affinity) + (1+len(b.Filters.Mirrors))*referenceSize
	}
	return size
}

func encodedSize(values ...any) int { return routing.DecodedSize([]byte(encode(values...))) }

// encode returns JSON. The values are plain data, for which Marshal cannot fail.
func encode(values ...any) string {
	data, _ := json.Marshal(values)
	return string(data)
}

func (p *parser) notice(format string, args ...any) {
	if message := fmt.Sprintf(format, args...); len(p.Notices) < 16 && !slices.Contains(p.Notices, message) {
		p.Notices = append(p.Notices, message)
	}
}

func (p *parser) readCommon(spec gatewayv1.CommonRouteSpec, hostnames []gatewayv1.Hostname) {
	p.Parents = spec.ParentRefs
	for _, name := range hostnames {
		p.Hostnames = append(p.Hostnames, strings.ToLower(string(name)))
	}
	if len(hostnames) == 0 {
		p.Hostnames = []string{routing.AnyHost}
	}
	if spec.UseDefaultGateways == gatewayv1.GatewayDefaultScopeAll {
		p.notice("spec.useDefaultGateways is not supported, so it is ignored; name the Gateway in spec.parentRefs")
	}
}

func (p *parser) readHTTP(value any) error {
	var spec gatewayv1.HTTPRouteSpec
	err := Decode(value, &spec)
	p.readCommon(spec.CommonRouteSpec, spec.Hostnames)
	readRules(p, spec.Rules, p.httpMatch, func(r gatewayv1.HTTPRouteRule) (gatewayv1.HTTPRouteRule, []gatewayv1.HTTPRouteMatch) {
		return r, r.Matches
	})
	return err
}

func (p *parser) readGRPC(value any) error {
	var spec gatewayv1.GRPCRouteSpec
	err := Decode(value, &spec)
	p.readCommon(spec.CommonRouteSpec, spec.Hostnames)
	readRules(p, spec.Rules, p.grpcMatch, splitGRPC)
	return err
}

// readRules adds the rules of a route for requests. split returns what a rule does, in the terms of HTTP, and its matches.
func readRules[R, M any](p *parser, rules []R, translate func(M) Match, split func(R) (gatewayv1.HTTPRouteRule, []M)) {
	for i, rule := range atLeastOne(rules) {
		p.field = fmt.Sprintf("spec.rules[%d]", i)
		actions, specs := split(rule)
		var matches []Match
		for _, m := range atLeastOne(specs) {
			matches = append(matches, translate(m))
		}
		p.addRule(&actions, matches)
	}
}

func splitGRPC(rule gatewayv1.GRPCRouteRule) (gatewayv1.HTTPRouteRule, []gatewayv1.GRPCRouteMatch) {
	actions := gatewayv1.HTTPRouteRule{Filters: httpFilters(rule.Filters), SessionPersistence: rule.SessionPersistence}
	for _, b := range rule.BackendRefs {
		ref := gatewayv1.HTTPBackendRef{BackendRef: b.BackendRef, Filters: httpFilters(b.Filters)}
		actions.BackendRefs = append(actions.BackendRefs, ref)
	}
	return actions, rule.Matches
}

// readStream reads a TLSRoute, or a TCPRoute or UDPRoute, whose fields are a subset.
func (p *parser) readStream(value any) error {
	var spec gatewayv1.TLSRouteSpec
	err := Decode(value, &spec)
	p.readCommon(spec.CommonRouteSpec, spec.Hostnames)
	p.field = "spec.rules"
	var merged gatewayv1.HTTPRouteRule
	for _, rule := range spec.Rules {
		for _, ref := range rule.BackendRefs {
			merged.BackendRefs = append(merged.BackendRefs, gatewayv1.HTTPBackendRef{BackendRef: ref})
		}
	}
	p.addRule(&merged, []Match{{}})
	return err
}

// atLeastOne replaces an empty list by its default, which has one element with all defaults.
func atLeastOne[T any](list []T) []T {
	if len(list) == 0 {
		return make([]T, 1)
	}
	return list
}

func (p *parser) addRule(spec *gatewayv1.HTTPRouteRule, matches []Match) {
	r := Rule{Matches: matches}
	r.Filters = p.filters(&r, spec.Filters, true)
	for _, b := range spec.BackendRefs {
		weight := max(int(ptr.Deref(b.Weight, 1)), 0)
		r.Backends = append(r.Backends, Backend{b.BackendObjectReference, weight, p.filters(&r, b.Filters, false)})
	}
	var limitsErr, affinityErr error
	r.Limits, limitsErr = p.limits(spec)
	r.Affinity, affinityErr = p.affinity(spec.SessionPersistence)
	if err := cmp.Or(limitsErr, affinityErr); err != nil {
		p.fail(&r, gatewayv1.RouteReasonUnsupportedValue, err.Error(), "correct it")
	}
	p.Rules = append(p.Rules, r)
}

// fail gives a rule its first fault.
func (p *parser) fail(r *Rule, reason gatewayv1.RouteConditionReason, fault, remedy string) {
	r.Fault = cmp.Or(r.Fault, Faultf(reason, "%s: %s, so its requests answer 500; %s", p.field, fault, remedy))
}

func (p *parser) limits(spec *gatewayv1.HTTPRouteRule) (*routing.Limits, error) {
	var l routing.Limits
	timeouts := ptr.Deref(spec.Timeouts, gatewayv1.HTTPRouteTimeouts{})
	err := cmp.Or(duration(&l.Request, timeouts.Request), duration(&l.Attempt, timeouts.BackendRequest))
	if retry := spec.Retry; retry != nil {
		attempts := ptr.Deref(retry.Attempts, 1)
		if attempts > maxRetries {
			p.notice("%s.retry.attempts is above %d, so that limit applies; lower it", p.field, maxRetries)
		}
		l.Retries = max(min(attempts, maxRetries), 0)
		for _, code := range retry.Codes {
			l.RetryCodes = append(l.RetryCodes, int(code))
		}
		err = cmp.Or(err, duration(&l.Backoff, retry.Backoff))
	}
	if l.Request == 0 && l.Attempt == 0 && l.Retries == 0 {
		return nil, err
	}
	return &l, err
}

func duration(to *time.Duration, text *gatewayv1.Duration) error {
	if text == nil {
		return nil
	}
	d, err := time.ParseDuration(string(*text))
	if err != nil || d < 0 {
		return fmt.Errorf("%.40q is not a duration such as 30s", *text)
	}
	*to = d
	return nil
}

func (p *parser) affinity(s *gatewayv1.SessionPersistence) (*routing.Affinity, error) {
	if s == nil {
		return nil, nil
	}
	if ptr.Deref(s.Type, gatewayv1.CookieBasedSessionPersistence) != gatewayv1.CookieBasedSessionPersistence {
		p.notice("%s.sessionPersistence supports only cookies, so it is ignored; set its type to Cookie", p.field)
		return nil, nil
	}
	sum := sha256.Sum256([]byte(p.id + p.field))
	a := &routing.Affinity{Cookie: ptr.Deref(s.SessionName, fmt.Sprintf("INGRESSCOOKIE-%x", sum[:6])), Path: "/"}
	if !IsToken(a.Cookie) {
		return nil, errors.New("sessionPersistence.sessionName is not the name of a cookie")
	}
	if c := s.CookieConfig; c != nil && ptr.Deref(c.LifetimeType, "") == gatewayv1.PermanentCookieLifetimeType {
		return a, duration(&a.MaxAge, s.AbsoluteTimeout)
	}
	return a, nil
}
