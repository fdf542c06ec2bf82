package movecheck

import (
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// Traefik has no middleware that refuses a path or demands a key, so people use matches and redirects for that.

var (
	protocolMatch  = lazyregexp.New(`(?i)header\w*\(.(upgrade|connection|content-type)`)
	selectiveMatch = lazyregexp.New(`(?i)(header|query|method)\w*\(|![\s(]*(path|host)`)
	// namesAuthentication matches the usual names of middlewares that authenticate.
	namesAuthentication = lazyregexp.New(`(?i)auth|outpost|oidc|\bsso\b|\b(log|sign)-?in\b`)
	// namesNetworks matches the usual names of middlewares that admit only some addresses.
	namesNetworks = lazyregexp.New(`(?i)(allow|white)-?list|rfc1918|\b(ips?|lan|local|internal|private)\b`)
	// namedPath matches a letter after a slash, once the slashes outside the path are gone.
	namedPath = lazyregexp.New(`/.*[A-Za-z]`)
)

// matchGuards returns the conditions in the matches of an IngressRoute that an Ingress cannot have, except those for a protocol.
func matchGuards(matches string) (list []guard) {
	if mentions(matches, "clientip(") {
		list = append(list, guard{kind: allowList, source: "its match by ClientIP"})
	}
	if selectiveMatch().MatchString(protocolMatch().ReplaceAllString(matches, "")) {
		list = append(list, guard{kind: unknown, source: "its match by a header, a query, a method or an exclusion"})
	}
	return list
}

// blocksPaths reports whether a middleware with an expression may keep clients from some paths. kind is in lower case.
func blocksPaths(kind, regex, replacement string) bool {
	regex = strings.NewReplacer("://", "", "[^/]", "x").Replace(strings.ReplaceAll(regex, `\`, ""))
	isFixed := !strings.Contains(replacement, "$")
	switch {
	case mentions(regex, "well-known"), kind == "replacepathregex" && !isFixed:
		return false
	case kind == "redirectregex", kind == "replacepathregex":
		return namedPath().MatchString(regex) || isFixed && mentions(regex, ".* .+")
	}
	return false
}

// deadEndGuards returns a guard if a rule of an IngressRoute neither leads to an application nor redirects.
func deadEndGuards(r *route) []guard {
	for _, rule := range at(r.spec(), "routes") {
		if text(rule, "services.name") == "noop@internal" && !has(rule, "middlewares") {
			return []guard{{kind: unknown, source: "its rule for noop@internal"}}
		}
	}
	return nil
}

// mayRefuse reports whether a rule of a VirtualService may keep some requests from the application.
func mayRefuse(rule any) bool {
	isBelowRoot := func(path string) bool { return path != "/" }
	redirectsAPath := has(rule, "redirect") && slices.ContainsFunc(texts(rule, "match.uri.*"), isBelowRoot)
	return redirectsAPath || has(rule, "directResponse", "fault.abort", "delegate", "match.headers", "match.withoutHeaders",
		"match.queryParams", "match.method", "match.gateways", "match.port", "match.sourceLabels", "match.sourceNamespace")
}
