package routes

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

// Filters are the filters of a rule or of a backend.
type Filters struct {
	// Static has the filters that name no other object, or is nil.
	Static  *routing.Filters
	Mirrors []Mirror
}

// Mirror copies a fraction of the requests.
type Mirror struct {
	Ref                    gatewayv1.BackendObjectReference
	Numerator, Denominator int
}

// Auth is the filter ExternalAuth.
type Auth struct {
	Ref                             gatewayv1.BackendObjectReference
	PathPrefix                      string
	RequestHeaders, ResponseHeaders []string
}

// IsToken reports whether text can be the name of a header, a cookie or a method: a token of RFC 9110, of at most 256 bytes.
func IsToken(text string) bool { return len(text) <= 256 && httpguts.ValidHeaderFieldName(text) }

// isHostname reports whether text has only the characters of a host name. It may be empty.
func isHostname(text string) bool {
	return len(text) <= routing.MaxName && strings.Trim(text, "-.0123456789abcdefghijklmnopqrstuvwxyz") == ""
}

func httpFilters(list []gatewayv1.GRPCRouteFilter) (out []gatewayv1.HTTPRouteFilter) {
	for _, f := range list {
		out = append(out, gatewayv1.HTTPRouteFilter{
			Type:                   gatewayv1.HTTPRouteFilterType(f.Type),
			RequestHeaderModifier:  f.RequestHeaderModifier,
			ResponseHeaderModifier: f.ResponseHeaderModifier,
			RequestMirror:          f.RequestMirror,
			ExtensionRef:           f.ExtensionRef,
		})
	}
	return out
}

// filters translates the filters of a rule or, unless ofRule, of one of its backends. Any fault fails the whole rule.
func (p *parser) filters(r *Rule, list []gatewayv1.HTTPRouteFilter, ofRule bool) (out Filters) {
	const protect = "protect the application with annotations if it needs that, then remove the filter"
	var static routing.Filters
	seen := map[gatewayv1.HTTPRouteFilterType]bool{}
	for _, f := range list {
		var err error
		switch {
		case f.Type == gatewayv1.HTTPRouteFilterExtensionRef && f.ExtensionRef != nil:
			fault := fmt.Sprintf("the filter %.63q %.253q belongs to another implementation", f.ExtensionRef.Kind, f.ExtensionRef.Name)
			p.fail(r, gatewayv1.RouteReasonInvalidKind, fault, protect)
		case f.Type == gatewayv1.HTTPRouteFilterRequestMirror && f.RequestMirror != nil:
			out.Mirrors = append(out.Mirrors, mirror(f.RequestMirror))
		case seen[f.Type]:
			p.fail(r, gatewayv1.RouteReasonIncompatibleFilters, fmt.Sprintf("the filter %.63q is repeated", f.Type), "keep one")
		case f.Type == gatewayv1.HTTPRouteFilterRequestHeaderModifier && f.RequestHeaderModifier != nil:
			static.RequestHeaders, err = p.headerChanges(f.RequestHeaderModifier, true)
		case f.Type == gatewayv1.HTTPRouteFilterResponseHeaderModifier && f.ResponseHeaderModifier != nil:
			static.ResponseHeaders, err = p.headerChanges(f.ResponseHeaderModifier, false)
		case f.Type == gatewayv1.HTTPRouteFilterRequestRedirect && f.RequestRedirect != nil:
			static.Redirect, err = redirect(r, f.RequestRedirect)
		case f.Type == gatewayv1.HTTPRouteFilterURLRewrite && f.URLRewrite != nil:
			static.Rewrite, err = urlChange(r, f.URLRewrite.Hostname, f.URLRewrite.Path)
		case f.Type == gatewayv1.HTTPRouteFilterCORS && f.CORS != nil:
			static.CORS, err = cors(f.CORS)
		case f.Type == gatewayv1.HTTPRouteFilterExternalAuth && f.ExternalAuth != nil && ofRule:
			r.Auth, err = externalAuth(f.ExternalAuth)
		default:
			p.fail(r, gatewayv1.RouteReasonUnsupportedValue, fmt.Sprintf("the filter %.63q is not supported here", f.Type), protect)
		}
		if err != nil {
			p.fail(r, gatewayv1.RouteReasonUnsupportedValue, fmt.Sprintf("the filter %s %v", f.Type, err), "correct the filter")
		}
		seen[f.Type] = true
	}
	if static.Redirect != nil && static.Rewrite != nil {
		p.fail(r, gatewayv1.RouteReasonIncompatibleFilters, "RequestRedirect and URLRewrite exclude each other", "keep one")
	}
	changesHeaders := static.RequestHeaders != nil || static.ResponseHeaders != nil || static.CORS != nil
	changesURL := static.Redirect != nil || static.Rewrite != nil
	if changesHeaders || changesURL {
		out.Static = &static
	}
	return out
}

func mirror(f *gatewayv1.HTTPRequestMirrorFilter) Mirror {
	m := Mirror{Ref: f.BackendRef, Numerator: int(ptr.Deref(f.Percent, 100)), Denominator: 100}
	if f.Fraction != nil {
		m.Numerator = int(f.Fraction.Numerator)
		m.Denominator = max(int(ptr.Deref(f.Fraction.Denominator, 100)), 1)
	}
	m.Numerator = min(m.Numerator, m.Denominator)
	return m
}

func isControl(r rune) bool { return r != '\t' && unicode.IsControl(r) }

func (p *parser) headerChanges(f *gatewayv1.HTTPHeaderFilter, request bool) (*routing.HeaderChanges, error) {
	var err error
	// usable reports whether a header may be changed.
	usable := func(name, value string, set bool) bool {
		addsOrRemovesHost := request && name == "Host" && !set // a request has exactly one
		switch {
		case !IsToken(name) || strings.ContainsFunc(value, isControl):
			err = fmt.Errorf("has an invalid name or value in the header %.80q", name)
		case routing.IsFraming(name) || addsOrRemovesHost:
			p.notice("%s: the header %s is managed by the ingress, so its change is ignored; remove it from the filter", p.field, name)
		default:
			return true
		}
		return false
	}
	headers := func(list []gatewayv1.HTTPHeader, set bool) (out []routing.Header) {
		for _, h := range list {
			name := http.CanonicalHeaderKey(string(h.Name))
			repeated := slices.ContainsFunc(out, func(other routing.Header) bool { return other.Name == name })
			if !repeated && usable(name, h.Value, set) {
				out = append(out, routing.Header{Name: name, Value: strings.TrimSpace(h.Value)})
			}
		}
		return out
	}
	c := &routing.HeaderChanges{Set: headers(f.Set, true), Add: headers(f.Add, false)}
	for _, name := range f.Remove {
		if name := http.CanonicalHeaderKey(name); usable(name, "", false) {
			c.Remove = append(c.Remove, name)
		}
	}
	return c, err
}

func urlChange(r *Rule, host *gatewayv1.PreciseHostname, path *gatewayv1.HTTPPathModifier) (*routing.URLChange, error) {
	c := &routing.URLChange{Hostname: string(ptr.Deref(host, ""))}
	var text string
	switch {
	case !isHostname(c.Hostname):
		return nil, fmt.Errorf("has the invalid hostname %.80q", c.Hostname)
	case path == nil:
		return c, nil
	case path.Type == gatewayv1.FullPathHTTPPathModifier && path.ReplaceFullPath != nil:
		text = cmp.Or(*path.ReplaceFullPath, "/")
	case path.Type != gatewayv1.PrefixMatchHTTPPathModifier || path.ReplacePrefixMatch == nil:
		return nil, fmt.Errorf("has a path of the unknown or incomplete type %.40q", path.Type)
	case slices.ContainsFunc(r.Matches, func(m Match) bool { return m.Type != routing.Prefix }):
		return nil, errors.New("has ReplacePrefixMatch, which needs a match of the type PathPrefix")
	default:
		text = *path.ReplacePrefixMatch
		c.Prefix = true
	}
	if strings.ContainsFunc(text, unicode.IsControl) {
		return nil, errors.New("has a control character in its path")
	}
	if text != "" && text[0] != '/' {
		text = "/" + text
	}
	c.Path = &text
	return c, nil
}

func redirect(r *Rule, f *gatewayv1.HTTPRequestRedirectFilter) (*routing.URLRedirect, error) {
	change, err := urlChange(r, f.Hostname, f.Path)
	scheme := ptr.Deref(f.Scheme, "")
	port := ptr.Deref(f.Port, 0)
	code := ptr.Deref(f.StatusCode, http.StatusFound)
	switch {
	case err != nil:
		return nil, err
	case scheme != "" && scheme != "http" && scheme != "https":
		return nil, fmt.Errorf("has the unknown scheme %.40q", scheme)
	case port < 0 || port > 65535:
		return nil, fmt.Errorf("has the invalid port %d", port)
	case !slices.Contains([]int{301, 302, 303, 307, 308}, code):
		return nil, fmt.Errorf("has the unknown statusCode %d", code)
	}
	return &routing.URLRedirect{URLChange: *change, Scheme: scheme, Port: uint16(port), Code: code}, nil
}

func texts[T ~string](list []T) (out []string) {
	for _, item := range list {
		out = append(out, string(item))
	}
	return out
}

func checkTokens(lists ...[]string) error {
	for _, name := range slices.Concat(lists...) {
		if !IsToken(name) {
			return fmt.Errorf("has the invalid name %.80q", name)
		}
	}
	return nil
}

func cors(f *gatewayv1.HTTPCORSFilter) (*routing.CORS, error) {
	c := &routing.CORS{
		AllowOrigins:     texts(f.AllowOrigins),
		AllowCredentials: ptr.Deref(f.AllowCredentials, false),
		AllowMethods:     texts(f.AllowMethods),
		AllowHeaders:     texts(f.AllowHeaders),
		ExposeHeaders:    texts(f.ExposeHeaders),
		MaxAge:           cmp.Or(int(f.MaxAge), 5),
	}
	return c, checkTokens(c.AllowMethods, c.AllowHeaders, c.ExposeHeaders)
}

func externalAuth(f *gatewayv1.HTTPExternalAuthFilter) (*Auth, error) {
	config := ptr.Deref(f.HTTPAuthConfig, gatewayv1.HTTPAuthConfig{})
	isRelative := config.Path != "" && config.Path[0] != '/'
	switch {
	case f.ExternalAuthProtocol != gatewayv1.HTTPRouteExternalAuthHTTPProtocol:
		return nil, errors.New("supports only the protocol HTTP")
	case f.ForwardBody != nil && f.ForwardBody.MaxSize > 0:
		return nil, errors.New("does not support forwardBody")
	case strings.ContainsFunc(config.Path, unicode.IsControl) || isRelative:
		return nil, errors.New("needs an absolute path")
	}
	a := &Auth{f.BackendRef, config.Path, config.AllowedRequestHeaders, config.AllowedResponseHeaders}
	return a, checkTokens(a.RequestHeaders, a.ResponseHeaders)
}
