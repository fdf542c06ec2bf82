// Package cors answers cross-origin requests as a routing.CORS says.
package cors

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/routing"
)

const defaultMaxAge = 5 // seconds

// IsPreflight reports whether a browser asks for permission to send a request.
func IsPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Origin") != "" && r.Header.Get("Access-Control-Request-Method") != ""
}

// Apply sets the headers of the response to r. It removes the backend's own permissions, so the policy alone decides.
func Apply(policy *routing.CORS, r *http.Request, h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, "Access-Control-") })
	h.Add("Vary", "Origin")
	origin := r.Header.Get("Origin")
	if origin == "" || !slices.ContainsFunc(policy.AllowOrigins, parse(origin).matches) {
		return
	}
	exposed := policy.ExposeHeaders
	if policy.AllowCredentials && slices.Contains(exposed, "*") { // with credentials, browsers take * for a name
		exposed = slices.Sorted(maps.Keys(h))
	}
	setList(h, "Access-Control-Expose-Headers", exposed)
	h.Set("Access-Control-Allow-Origin", origin)
	if policy.AllowCredentials {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	if IsPreflight(r) {
		h.Add("Vary", "Access-Control-Request-Method, Access-Control-Request-Headers")
		setList(h, "Access-Control-Allow-Methods", granted(policy.AllowMethods, r.Header["Access-Control-Request-Method"]))
		setList(h, "Access-Control-Allow-Headers", granted(policy.AllowHeaders, r.Header["Access-Control-Request-Headers"]))
		h.Set("Access-Control-Max-Age", strconv.Itoa(cmp.Or(policy.MaxAge, defaultMaxAge)))
	}
}

func granted(allowed, requested []string) []string {
	if slices.Contains(allowed, "*") {
		return requested
	}
	return allowed
}

func setList(h http.Header, name string, values []string) {
	if len(values) > 0 {
		h.Set(name, strings.Join(values, ", "))
	}
}

// matches reports whether the origin of a request matches an allowed origin, whose host may begin with a wildcard.
func (o origin) matches(allowed string) bool {
	if allowed == "*" {
		return true
	}
	want := parse(allowed)
	if want.host == "" || o.scheme != want.scheme || o.port != want.port {
		return false
	}
	return routing.HostnameMatches(want.host, o.host)
}

type origin struct{ scheme, host, port string }

// parse returns the zero origin if the text is malformed.
func parse(text string) origin {
	scheme, host, found := strings.Cut(strings.ToLower(text), "://")
	if !found || host == "" || strings.ContainsAny(host, "/\\?#@, ") {
		return origin{}
	}
	if colon := strings.LastIndexByte(host, ':'); colon > strings.LastIndexByte(host, ']') {
		if colon == 0 {
			return origin{}
		}
		return origin{scheme, host[:colon], host[colon+1:]}
	}
	if scheme == "https" {
		return origin{scheme, host, "443"}
	}
	return origin{scheme, host, "80"}
}
