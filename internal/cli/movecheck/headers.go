package movecheck

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// An application may trust a header such as Remote-User because the proxy removes or overwrites the client's. The input does not say
// which applications do.

var (
	// identityHeader matches the lower-case names of the headers that usually say who the client is.
	identityHeader = lazyregexp.New(`^remote-|user(name|-id|-name|-login)?$|mail|group|role|auth[-e]|client-cert|ssl-client`)
	// headerStatement matches the statements of nginx and HAProxy that change a request's headers, with the names as its groups.
	headerStatement = lazyregexp.New(`(?:proxy_set_header|http-request\s+(?:del|set)-header)\s+(\S+)|more_\w+_input_headers([^;]+)`)
)

// anyHeader is the expression for the headers of an authentication server that the input does not name.
const anyHeader = ".+"

// checkIdentityHeaders reports the configuration that keeps clients from forging their identity, other than a login's list of headers.
func (s *survey) checkIdentityHeaders() {
	users := s.users()
	for _, o := range s.extensions {
		s.reportHeaders(o, objectHeaders(o), users[o])
	}
	for _, p := range s.proxies {
		s.reportHeaders(p.object, p.headers(s.cluster, s.report), users[p.object])
	}
	for _, r := range s.routes {
		if r.Annotations[nginx+"auth-tls-secret"] != "" {
			s.reportHeaders(r.object, []string{"ssl-client-cert", "ssl-client-subject-dn", "ssl-client-verify"}, []*route{r})
		}
		for key, value := range r.Annotations {
			if mentions(key, "snippet config-backend") && key != nginx+"auth-snippet" { // that one is for the authentication server
				s.reportHeaders(r.object, snippetHeaders(value), []*route{r})
			}
		}
	}
}

// users returns the routes to which each proxy, middleware and policy is known to apply.
func (s *survey) users() map[*object][]*route {
	users := map[*object][]*route{}
	for _, r := range s.routes {
		proxies := proxiesOf(s.proxies, r)
		for _, p := range proxies {
			users[p.object] = append(users[p.object], r)
		}
		t := &traefik{objects: s.extensions, proxies: proxies, seen: map[*object]bool{}}
		t.guards(r) // fills seen
		for o := range t.seen {
			users[o] = append(users[o], r)
		}
		_, pods := front(s.cluster, r, proxies)
		for _, p := range s.policies {
			if p.covers(r, pods) && len(p.guards(r)) > 0 {
				users[p.object] = append(users[p.object], r)
			}
		}
	}
	return users
}

// reportHeaders reports the headers that one of an object's routes would pass on. If its routes are not known, all count.
func (s *survey) reportHeaders(o *object, headers []string, routes []*route) {
	if len(routes) == 0 {
		routes = s.routes
	}
	names := slices.DeleteFunc(splitList(strings.ToLower(strings.Join(headers, ","))), func(name string) bool {
		return len(routes) > 0 && !slices.ContainsFunc(routes, func(r *route) bool { return s.passesHeader(r, name) })
	})
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if i := slices.Index(names, anyHeader); i >= 0 {
		names[i] = "the headers of its authentication server"
	}
	s.report.add(NotChecked, o, "keeps clients from sending %s, which Wherry may pass on; for each application that trusts such a header, "+
		"put its full name into auth-response-headers, or remove it by an HTTPRoute's RequestHeaderModifier", strings.Join(names, ", "))
}

// passesHeader reports whether a route, or the routes that replace it, would pass a client's header to the application.
func (s *survey) passesHeader(r *route, header string) bool {
	if r.isForeign() {
		next := slices.DeleteFunc(slices.Clone(s.routes), func(other *route) bool { return !other.succeeds(r) })
		return len(next) == 0 || slices.ContainsFunc(next, func(other *route) bool { return s.passesHeader(other, header) })
	}
	return r.passesHeader(header)
}

// passesHeader reports whether a route that Wherry serves would pass a client's header to the application.
func (r *route) passesHeader(header string) bool {
	if namesHeader(splitList(strings.Join(r.annotated("auth-response-headers"), ",")), header) {
		return false
	}
	rules := at(r.spec(), "rules")
	return len(rules) == 0 || slices.ContainsFunc(rules, func(rule any) bool {
		return !namesHeader(texts(rule, "filters.requestHeaderModifier.remove", "filters.requestHeaderModifier.set.name",
			"filters.externalAuth.http.allowedResponseHeaders"), header)
	})
}

// namesHeader reports whether a list has a header or, for an expression or a wildcard, a full name that matches.
func namesHeader(names []string, header string) bool {
	if !isExpression(header) {
		header = "^" + header + "$"
	}
	re, err := regexp.Compile("(?i)" + header)
	return err == nil && slices.ContainsFunc(names, func(name string) bool { return !isExpression(name) && re.MatchString(name) })
}

func isExpression(header string) bool { return strings.ContainsAny(header, "^$*+?|([") }

// identityHeaders returns the names that match identityHeader.
func identityHeaders(names ...string) []string {
	return slices.DeleteFunc(names, func(name string) bool {
		name = strings.ToLower(name)
		return !identityHeader().MatchString(name) || isOneOf(name, "remote-addr remote-host remote-port x-auth-request-redirect")
	})
}

// objectHeaders returns the identity headers, or expressions for them, that an object of Traefik, Envoy Gateway or Istio controls.
func objectHeaders(o *object) []string {
	changed := texts(o.spec(), "headers.earlyRequestHeaders.remove", "headers.earlyRequestHeaders.set.name", "http.headers.request.remove")
	for _, tree := range at(o.spec(), "headers.customRequestHeaders") {
		fields, _ := tree.(map[string]any)
		changed = slices.AppendSeq(changed, maps.Keys(fields))
	}
	fromLogin := texts(o.spec(), "forwardAuth.authResponseHeadersRegex", "*.headerField", "jwt.providers.claimToHeaders.header",
		"basicAuth.forwardUsernameHeader")
	for _, name := range texts(o.spec(), "extAuth.http.headersToBackend") {
		if isExpression(name) {
			fromLogin = append(fromLogin, name)
		}
	}
	if text(o.spec(), "action") == "CUSTOM" || has(o.spec(), "extAuth.grpc") && !asksFilter(o) {
		fromLogin = append(fromLogin, anyHeader)
	}
	return append(identityHeaders(changed...), fromLogin...)
}

// headers returns the identity headers, or expressions for them, that the proxy's own configuration controls.
func (p *proxy) headers(c *cluster, r *report) (list []string) {
	for key, value := range p.options {
		switch _, name, isCustom := strings.Cut(key, ".customrequestheaders."); {
		case isCustom:
			list = append(list, identityHeaders(name)...)
		case value == "":
		case mentions(key, ".authresponseheadersregex .headerfield"):
			list = append(list, value)
		case key == "proxy-set-headers":
			names := slices.Collect(maps.Keys(p.configMap(c, value, r)))
			list = append(list, identityHeaders(names...)...)
		default:
			list = append(list, snippetHeaders(value)...)
		}
	}
	return list
}

// snippetHeaders returns the identity headers that a snippet removes or overwrites.
func snippetHeaders(snippet string) []string {
	var words []string
	for _, match := range headerStatement().FindAllStringSubmatch(snippet, -1) {
		words = append(words, strings.FieldsFunc(match[1]+match[2], func(r rune) bool { return strings.ContainsRune("\"': \t\n", r) })...)
	}
	isVariable := func(word string) bool { return strings.HasPrefix(word, "$") }
	return identityHeaders(slices.DeleteFunc(words, isVariable)...)
}
