package proxy

import (
	"errors"
	"net/url"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
)

var errGroup = errors.New("the path cannot be rewritten")

// targetURL returns the path and query for the backend.
func (x *exchange) targetURL() (*url.URL, error) {
	path := x.path
	target := &url.URL{RawQuery: x.in.URL.RawQuery, ForceQuery: x.in.URL.ForceQuery}
	for _, f := range x.filters {
		if f.Rewrite != nil && f.Rewrite.Path != nil {
			var err error
			if path, err = x.changedPath(f.Rewrite); err != nil {
				return nil, err
			}
		}
	}
	if template := x.route.Rewrite; template != "" {
		groups, err := x.groups()
		if err != nil {
			return nil, err
		}
		before, query, _ := strings.Cut(template, "?")
		if path, err = urlpath.Rewrite(before, groups); err != nil {
			return nil, err
		}
		query = urlpath.Substitute(strings.ReplaceAll(query, " ", "%20"), groups, urlpath.EscapeQuery)
		target.RawQuery = x.withSentQuery(query, template)
		target.ForceQuery = false
	}
	if !strings.HasPrefix(path.Escaped, "//") {
		target.Opaque = path.Escaped // which is sent unchanged
		return target, nil
	}
	// net/url would take the start of this Opaque for a host.
	var err error
	target.RawPath = path.Escaped
	target.Path, err = url.PathUnescape(path.Escaped)
	return target, err
}

// groups returns what the route's expression captures. The result is not nil.
func (x *exchange) groups() ([]string, error) {
	if x.route.regexp == nil {
		return []string{}, nil
	}
	if strings.Contains(x.path.Decoded, "\n") { // (.*) would end there, and name another resource
		return nil, errGroup
	}
	return x.route.regexp.FindStringSubmatch(x.path.Decoded), nil
}

// withSentQuery appends the request's query to the query of a rewrite. As in nginx, a question mark at the end of the
// rewrite's template drops the request's query.
func (x *exchange) withSentQuery(query, template string) string {
	query = strings.TrimSuffix(query, "?")
	switch sent := x.in.URL.RawQuery; {
	case strings.HasSuffix(template, "?") || sent == "":
		return query
	case query == "":
		return sent
	default:
		return query + "&" + sent
	}
}

// redirectURL returns the Location of the route's redirect.
func (x *exchange) redirectURL() (string, error) {
	r := x.route.Redirect
	if !r.Rewrites {
		return x.expand(r.URL, x.authority(), nil)
	}
	groups, err := x.groups()
	if err != nil {
		return "", err
	}
	location, err := x.expand(r.URL, x.authority(), groups)
	if err != nil {
		return "", err
	}
	location, fragment, hasFragment := strings.Cut(location, "#")
	location, own, _ := strings.Cut(location, "?")
	if query := x.withSentQuery(own, r.URL); query != "" {
		location += "?" + query
	}
	if hasFragment {
		location += "#" + fragment
	}
	return location, nil
}

// group returns one of a match's groups in the form in which it can follow the start of a URL.
func group(groups []string, n int, start string) (string, error) {
	switch {
	case n >= len(groups) || groups[n] == "":
		return "", nil
	case endsInAuthority(start) && groups[n][0] != '/': // the client would choose the host
		return "", errGroup
	case strings.Contains(start, "?"):
		return urlpath.EscapeQuery(groups[n]), nil
	}
	return urlpath.Escape(groups[n]), nil
}
