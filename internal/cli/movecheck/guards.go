package movecheck

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/settings"
)

// guardKind says how a guard chooses the clients.
type guardKind string

const (
	login       guardKind = "authentication"
	allowList   guardKind = "an allow list"
	denyList    guardKind = "a deny list"
	certificate guardKind = "a check of client certificates"
	// private means that only some networks have a way to the route.
	private guardKind = "a private address"
	// unknown is something that refuses requests by other rules, or that was not read.
	unknown guardKind = "a restriction"
	// filter admits anybody who behaves, so its route is not counted as closed.
	filter guardKind = "a rate limit or a filter of requests"
)

// guard is a protection that the former controller applies, and Wherry does not.
type guard struct {
	kind guardKind
	// source names the object or setting that has the protection.
	source string
	// networks has the entries of an allow list or a deny list, if they are known.
	networks []netip.Prefix
	// isGuess means that only the name of the source suggests the kind.
	isGuess bool
	// path is the expression for a path that the guard closes to everybody, or "".
	path string
	// atBalancer means that the list is a load balancer's, and so does not apply to pods.
	atBalancer bool
	// byEntryPoint means that a private route is kept from an entry point of the proxy, to which a tunnel's pod may lead.
	byEntryPoint bool
	// server is the URL that is asked about each request, if Wherry can ask it in the same way. forwards means that the server sends
	// the redirect to its login page itself.
	server   string
	forwards bool
	// headers has the names of the headers that the application gets from the authentication server, and never from the client.
	headers []string
}

// isComparable reports whether enough is known of the guard to accept a replacement.
func (g guard) isComparable() bool {
	if g.kind == allowList || g.kind == denyList {
		return len(g.networks) > 0
	}
	return g.kind != unknown
}

// guardsIn recognizes protections by the words that most controllers use for them.
func guardsIn(source, config string) (list []guard) {
	config = strings.NewReplacer("-", "", "_", "", " ", "").Replace(config)
	for _, row := range []struct {
		kind  guardKind
		words string
	}{
		{login, `basicauth digestauth forwardauth extauth externalauth keyauth hmacauth authbasic authrequest authurl authtype authsecret
			authentication authelia authentik keycloak oidc openid oauth jwt apikey ldap`},
		{allowList, "allowlist whitelist ipallow iprestriction sourcerange clientcidrs remoteip sourceip @ipmatch"},
		{denyList, "denylist denyip ipdeny blacklist blockcidrs"},
		{certificate, "clientvalidation clientcert clientca verifyclient authtls mtls"},
		{unknown, `rbac geoblock geoip denyall requestdeny return401 return403 return404 return444 accessbylua "authorization": "acl"
			"accesscontrol" "extproc": http.lua`},
		{filter, `ratelimit limitrp limitreq limitconn inflight crowdsec bouncer fail2ban modsecurity coraza owasp waf
			robots blockuseragents`},
	} {
		isExplained := row.kind == unknown && len(list) > 0
		if mentions(config, row.words) && !isExplained {
			list = append(list, guard{kind: row.kind, source: source})
		}
	}
	return list
}

// guardsOrUnknown is guardsIn for something that is known to protect.
func guardsOrUnknown(source, config string) []guard {
	if list := guardsIn(source, config); len(list) > 0 {
		return list
	}
	return []guard{{kind: unknown, source: source}}
}

// withHeaders sets the headers of the guards in a list, and returns the list.
func withHeaders(list []guard, headers []string) []guard {
	for i := range list {
		list[i].headers = headers
	}
	return list
}

// listGuards returns the guard for a list of networks, unless the list refuses nobody. An entry may have commas.
func listGuards(kind guardKind, source string, entries ...string) []guard {
	if strings.TrimSpace(strings.Join(entries, "")) == "" {
		return nil
	}
	networks := parseNetworks(strings.Join(entries, ","))
	if kind == allowList && slices.ContainsFunc(networks, isEverybody) {
		return nil
	}
	return []guard{{kind: kind, source: source, networks: networks}}
}

func isEverybody(p netip.Prefix) bool { return p.Bits() == 0 && p.Addr().Is4() }

// limitsIPv6 reports whether an allow list refuses some IPv6 clients.
func (g guard) limitsIPv6() bool {
	return !slices.ContainsFunc(g.networks, func(p netip.Prefix) bool { return p.Bits() == 0 && p.Addr().Is6() })
}

// parseNetworks returns nil unless all entries are valid.
func parseNetworks(list string) []netip.Prefix {
	entries := splitList(list)
	networks := settings.Networks(strings.Join(entries, ",")).Prefixes()
	if len(networks) != len(entries) {
		return nil
	}
	return networks
}

// within reports whether each of the inner networks is part of an outer network.
func within(inner, outer []netip.Prefix) bool {
	for _, p := range inner {
		if !slices.ContainsFunc(outer, func(o netip.Prefix) bool { return o.Bits() <= p.Bits() && o.Contains(p.Addr()) }) {
			return false
		}
	}
	return true
}

// settingGuards returns the guards in an annotation, or in an entry of a controller's ConfigMap.
func settingGuards(source, key, value string) []guard {
	name := key[strings.IndexByte(key, '/')+1:]
	switch {
	case mentions(name, "modsecurity"):
		return append(guardsIn(source, value), guard{kind: filter, source: source})
	case mentions(name, "snippet config-backend config-frontend"):
		return snippetGuards(source, value)
	case mentions(name, "limit") && !mentions(name, "except"):
		return []guard{{kind: filter, source: source}} // the allow list of a limit has its exceptions
	case mentions(name, "denylist deny-list blacklist blocklist block-cidrs"):
		return listGuards(denyList, source, value)
	case mentions(name, "allowlist allow-list whitelist"):
		return listGuards(allowList, source, value)
	case name == "global-auth-url":
		return []guard{serverGuard(source, value)}
	}
	return guardsOrUnknown(source, name)
}

// harmlessDirectives matches the first words of the statements in a snippet that refuse nobody.
var harmlessDirectives = lazyregexp.New(`header|timeout|buffer|_log$|^(gzip|brotli|client_|log_|proxy_cache|proxy_cookie|sub_filter)|` +
	`^(if|location|set|expires|charset|default_type|proxy_http_version|proxy_redirect)$`)

// stringsAndComments matches the parts of a snippet in which a semicolon ends no statement.
var stringsAndComments = lazyregexp.New(`(?m)(^|\s)("[^"]*"|'[^']*'|#.*)`)

// closedLocation matches a block of nginx that only refuses requests. Its groups are the modifier and the path.
var closedLocation = lazyregexp.New(`(?m)(?:^|[;{}])\s*location\s+([=~^*]*)\s*"?(\^?/[^\s{"]*)"?\s*` +
	`\{(?:\s*(?:deny\s+all|return\s+4\d\d|internal)\s*;)+\s*\}`)

var parentheses = lazyregexp.New(`\([^()]*\)`)

// hasOuterAlternatives reports whether an expression may have the form a|b, in which b would need an anchor of its own.
func hasOuterAlternatives(expression string) bool {
	return strings.Contains(parentheses().ReplaceAllString(expression, ""), "|")
}

// locationPath returns the path of an Ingress with use-regex that matches the same requests as a location of nginx.
func locationPath(modifier, path string) string {
	switch {
	case modifier == "=":
		return regexp.QuoteMeta(path) + "$"
	case !strings.HasPrefix(modifier, "~"):
		return regexp.QuoteMeta(path)
	case strings.HasPrefix(path, "^"):
		return path[1:]
	}
	return "/(.*/)?" + path[1:] // the expression may match anywhere
}

// snippetGuards reads a piece of a proxy's own configuration. A statement that is not known counts as a restriction.
func snippetGuards(source, snippet string) (list []guard) {
	for _, match := range closedLocation().FindAllStringSubmatch(snippet, -1) {
		if !hasOuterAlternatives(match[2]) {
			list = append(list, guard{kind: unknown, source: source, path: locationPath(match[1], match[2])})
			snippet = strings.Replace(snippet, match[0], ";", 1)
		}
	}
	var allowed, denied []string
	snippet = stringsAndComments().ReplaceAllString(snippet, " ")
	for statement := range strings.FieldsFuncSeq(snippet, func(r rune) bool { return strings.ContainsRune(";{}\n", r) }) {
		switch words := strings.Fields(statement); {
		case len(words) == 0, harmlessDirectives().MatchString(words[0]):
		case words[0] == "allow":
			allowed = append(allowed, words[1:]...)
		case words[0] == "deny" && len(words) > 1 && words[1] != "all":
			denied = append(denied, words[1:]...)
		case words[0] == "deny" && len(allowed) > 0:
			guards := listGuards(allowList, source, allowed...)
			if len(guards) == 0 && strings.Contains(snippet, "{") { // the entry that allows all clients may be of another block
				guards = []guard{{kind: unknown, source: source}}
			}
			list = append(list, guards...)
			allowed = nil
		default:
			list = append(list, guardsOrUnknown(source, statement)...)
		}
	}
	return append(list, listGuards(denyList, source, denied...)...)
}
