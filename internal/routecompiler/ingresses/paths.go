package ingresses

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/patterns"
	"github.com/wherry-project/wherry/internal/routing"
)

const maxPath = 2048

// rule is a path of an Ingress.
type rule struct {
	host string
	spec *networkingv1.HTTPIngressPath
	// path decides priority and conflicts. pattern is what requests are matched with.
	path, pattern string
	match         routing.Match
	unavailable   string
}

// compare orders rules by priority. An exact path is the longest that can match a request.
func (r *rule) compare(other *rule) int {
	if exact := r.match == routing.Exact; exact != (other.match == routing.Exact) {
		if exact {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(len(other.path), len(r.path)), strings.Compare(other.path, r.path))
}

// location names a host and a path in messages.
func location(host, path string) string { return fmt.Sprintf("%s%.200s", host, path) }

// regexpHosts has the hosts on which an Ingress turns regular expressions on. As in ingress-nginx, that applies to the
// host's other Ingresses too, but only within a namespace: a guest must not change what the owner's paths mean.
type regexpHosts map[namespacedHost]bool

type namespacedHost struct{ namespace, host string }

func regexpHostsOf(list []*networkingv1.Ingress) regexpHosts {
	hosts := regexpHosts{}
	for _, ing := range list {
		useRegexp := isTrue(ing.Annotations[nginx+"use-regex"])
		target := strings.TrimSpace(ing.Annotations[nginx+"rewrite-target"])
		if isTrue(ing.Annotations[nginx+"canary"]) {
			continue
		}
		needsRegexp := func(p networkingv1.HTTPIngressPath) bool { return useRegexp || rewrites(target, p.Path) }
		for _, r := range ing.Spec.Rules {
			if r.HTTP != nil && slices.ContainsFunc(r.HTTP.Paths, needsRegexp) {
				hosts[namespacedHost{ing.Namespace, r.Host}] = true
			}
		}
	}
	return hosts
}

// of returns the hosts of an Ingress that are in the set, sorted.
func (h regexpHosts) of(ing *networkingv1.Ingress) (names []string) {
	for _, r := range ing.Spec.Rules {
		if h[namespacedHost{ing.Namespace, r.Host}] {
			names = append(names, r.Host)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// rewrites reports whether a rewrite-target applies to the path of a rule. ingress-nginx skips a target that equals it.
func rewrites(target, path string) bool { return target != "" && target != cmp.Or(path, "/") }

// addRedirectRules makes an Ingress that redirects do so for its hosts without paths, with the lowest priority.
func (in *ingress) addRedirectRules() {
	if in.route.Redirect == nil || in.isCanary || in.Spec.DefaultBackend != nil {
		return
	}
	hasPaths := map[string]bool{}
	for _, r := range in.Spec.Rules {
		hasPaths[r.Host] = hasPaths[r.Host] || r.HTTP != nil
	}
	for _, host := range in.hosts {
		if !hasPaths[host] {
			in.rules = append(in.rules, rule{host: host, spec: &networkingv1.HTTPIngressPath{}, pattern: "/", match: routing.Prefix})
		}
	}
}

func (in *ingress) addRule(host string, spec *networkingv1.HTTPIngressPath, hostUsesRegexps bool) {
	r := rule{host: host, spec: spec, path: cmp.Or(spec.Path, "/"), match: routing.Prefix}
	implementationSpecific := pathType(spec) == networkingv1.PathTypeImplementationSpecific
	hasOperators := strings.ContainsAny(r.path, patterns.Operators)
	asksForRegexps := in.useRegexp || rewrites(in.rewriteTarget, spec.Path)
	// As in ingress-nginx, one Ingress turns regular expressions on for all paths of its host.
	regexpsOn := asksForRegexps || hostUsesRegexps
	hasRepeatedDot := strings.Contains(r.path, ".*") || strings.Contains(r.path, ".+")
	switch {
	case in.isCanary || in.pathSize > maxSize: // the path is never matched with requests
	case len(r.path) > maxPath:
		in.addBroken(r, fmt.Sprintf("is longer than %d bytes", maxPath), "shorten it")
		return
	case asksForRegexps && implementationSpecific, regexpsOn && hasOperators:
		r.match = routing.Regexp
		size, err := patterns.Check(r.path, routing.PathRegexp)
		in.pathSize += size
		if err != nil {
			in.addBroken(r, fmt.Sprintf("is not a valid regular expression (%v)", err), "correct it; the syntax is RE2")
			return
		}
	case implementationSpecific && hasOperators, hasRepeatedDot:
		const fault, remedy = "looks like a regular expression", "if it is one, set " + nginx + `use-regex: "true"`
		if in.protected() { // matched literally, the path would leave the requests that it means to unprotected routes
			in.addBroken(r, fault, remedy)
			return
		}
		in.findings.add(reasonPath, "path %q %s, but is matched literally; %s", location(host, r.path), fault, remedy)
		fallthrough
	default:
		// The paths of requests are decoded and cleaned before they are matched.
		r.path = patterns.Decode(r.path)
		if pathType(spec) == networkingv1.PathTypeExact {
			r.match = routing.Exact
		} else {
			r.path = path.Clean(r.path)
		}
	}
	r.pattern = r.path
	in.rules = append(in.rules, r)
}

func pathType(spec *networkingv1.HTTPIngressPath) networkingv1.PathType {
	if spec.PathType == nil {
		return networkingv1.PathTypeImplementationSpecific
	}
	return *spec.PathType
}

// addBroken handles a rule whose requests cannot be identified. If the Ingress is protected, no route of a lower priority
// may get any request that the rule could have meant.
func (in *ingress) addBroken(r rule, fault, remedy string) {
	fault = fmt.Sprintf("path %q %s", location(r.host, r.path), fault)
	if !in.protected() {
		in.findings.add(reasonPath, "%s, so the host's other routes get its requests; %s", fault, remedy)
		return
	}
	start := patterns.LiteralStart(r.path)
	r.match = routing.Regexp
	r.pattern = regexp.QuoteMeta(start)
	r.unavailable = fault
	in.pathSize += patterns.StartSize(start)
	in.findings.record(reasonPath, true, "%s and is protected, so paths that begin with %.200q answer 503; %s", fault, start, remedy)
	in.rules = append(in.rules, r)
}
