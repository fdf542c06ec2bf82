package proxy

import (
	"errors"
	"net/url"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
)

var errGroup = errors.New("the path cannot be rewritten")

// targetURL returns the path and query for the backend.
func (s *selection) targetURL() (*url.URL, error) {
	path := s.req.path
	target := &url.URL{RawQuery: s.req.in.URL.RawQuery, ForceQuery: s.req.in.URL.ForceQuery}
	for _, f := range s.filters {
		if f.Rewrite != nil && f.Rewrite.Path != nil {
			changed, suffix, err := s.changedPath(f.Rewrite)
			if err != nil {
				return nil, err
			}
			path = changed
			query, _, _ := strings.Cut(suffix, "#")
			target.RawQuery = s.req.withSentQuery(strings.TrimPrefix(query, "?"), query)
		}
	}
	if template := s.route.Rewrite; template != "" {
		groups, err := s.groups()
		if err != nil {
			return nil, err
		}
		before, query, _ := strings.Cut(template, "?")
		if path, err = urlpath.Rewrite(before, groups); err != nil {
			return nil, err
		}
		if query, err = urlpath.Substitute(strings.ReplaceAll(query, " ", "%20"), groups, urlpath.EscapeQuery); err != nil {
			return nil, err
		}
		target.RawQuery = s.req.withSentQuery(query, template)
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
func (s *selection) groups() ([]string, error) {
	if s.route.regexp == nil {
		return []string{}, nil
	}
	if strings.Contains(s.req.path.Decoded, "\n") { // (.*) would end there, and name another resource
		return nil, errGroup
	}
	if groups := s.route.regexp.FindStringSubmatch(s.req.path.Decoded); groups != nil {
		return groups, nil
	}
	bare, _ := s.req.path.WithoutParameters() // by which the route was chosen
	return s.route.regexp.FindStringSubmatch(bare), nil
}

// withSentQuery appends the request's query to the query of a rewrite. As in nginx, a question mark at the end of the
// rewrite's template drops the request's query.
func (q *request) withSentQuery(query, template string) string {
	query = strings.TrimSuffix(query, "?")
	switch sent := q.in.URL.RawQuery; {
	case strings.HasSuffix(template, "?") || sent == "":
		return query
	case query == "":
		return sent
	default:
		return query + "&" + sent
	}
}

// redirectURL returns the Location of the route's redirect.
func (s *selection) redirectURL() (string, error) {
	r := s.route.Redirect
	if !r.Rewrites {
		return s.req.expand(r.URL, s.req.authority(), nil)
	}
	groups, err := s.groups()
	if err != nil {
		return "", err
	}
	location, err := s.req.expand(r.URL, s.req.authority(), groups)
	if err != nil {
		return "", err
	}
	location, fragment, hasFragment := strings.Cut(location, "#")
	location, own, _ := strings.Cut(location, "?")
	if query := s.req.withSentQuery(own, r.URL); query != "" {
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
