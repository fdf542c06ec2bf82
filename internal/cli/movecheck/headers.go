package movecheck

import (
	"maps"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// An application may trust a header such as Remote-User because the proxy removes or overwrites the client's. The input does not say
// which applications do.

var (
	// identityHeader matches the lower-case names of the headers that usually say who the client is.
	identityHeader = lazyregexp.New(`^remote-|user(name|-id)?$|mail|group|role|auth[-e]|client-cert|ssl-client`)
	// headerStatement matches the statements of nginx and HAProxy that change a request's headers, with the names as its groups.
	headerStatement = lazyregexp.New(`(?:proxy_set_header|http-request\s+(?:del|set)-header)\s+(\S+)|more_\w+_input_headers([^;]+)`)
)

// checkIdentityHeaders reports the configuration that keeps clients from forging their identity, other than a login's list of headers.
func (s *survey) checkIdentityHeaders() {
	for _, o := range s.extensions {
		reportHeaders(o, objectHeaders(o), s.report)
	}
	for _, p := range s.proxies {
		reportHeaders(p.object, p.headers(s.cluster, s.report), s.report)
	}
	for _, r := range s.routes {
		for key, value := range r.Annotations {
			if mentions(key, "snippet config-backend") {
				reportHeaders(r.object, snippetHeaders(value), s.report)
			}
		}
	}
}

func reportHeaders(o *object, headers []string, r *report) {
	if len(headers) == 0 {
		return
	}
	names := splitList(strings.ToLower(strings.Join(headers, ",")))
	slices.Sort(names)
	r.add(NotChecked, o, "keeps clients from sending %s, which Wherry may pass on; for each application that trusts such a header, name "+
		"it in auth-response-headers, or remove it by an HTTPRoute's RequestHeaderModifier", strings.Join(slices.Compact(names), ", "))
}

// identityHeaders returns the names that match identityHeader.
func identityHeaders(names ...string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !identityHeader().MatchString(strings.ToLower(name)) })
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
