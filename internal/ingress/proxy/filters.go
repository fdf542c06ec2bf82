package proxy

import (
	"cmp"
	"errors"
	"maps"
	"math/bits"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/cors"
	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

// nextShare returns a backend by the weights, or nil. Multiples of the golden ratio spread the turns evenly, so that few
// requests already divide as the weights say.
func (r *route) nextShare() *routing.WeightedBackend {
	const goldenRatio = 0x9e3779b97f4a7c15
	if len(r.Backends) == 1 {
		return &r.Backends[0]
	}
	var total uint64
	for i := range r.Backends {
		total += uint64(r.Backends[i].Weight)
	}
	position, _ := bits.Mul64(r.turn.Add(goldenRatio), total)
	for i := range r.Backends {
		weight := uint64(r.Backends[i].Weight)
		if position < weight {
			return &r.Backends[i]
		}
		position -= weight
	}
	return nil
}

func checkShare(share *routing.WeightedBackend) error {
	switch {
	case share == nil:
		return errors.New("the rule has no backends")
	case share.Invalid != "":
		return errors.New(share.Invalid)
	}
	return nil
}

// changesPath reports whether a filter of the route may build a path from the request's.
func (r *route) changesPath() bool {
	changes := func(f *routing.Filters) bool {
		if f == nil {
			return false
		}
		rewritesPath := f.Rewrite != nil && f.Rewrite.Path != nil
		redirectsToPath := f.Redirect != nil && f.Redirect.Path != nil
		return rewritesPath || redirectsToPath
	}
	return changes(r.Filters) || slices.ContainsFunc(r.Backends, func(b routing.WeightedBackend) bool { return changes(b.Filters) })
}

func (s *selection) isPreflight() bool {
	return slices.ContainsFunc(s.filters, func(f *routing.Filters) bool { return f.CORS != nil }) && cors.IsPreflight(s.req.in)
}

func (s *selection) location(r *routing.URLRedirect) (string, error) {
	host := cmp.Or(r.Hostname, s.req.host)
	if host == "" {
		return "", errHost
	}
	path, suffix, err := s.changedPath(&r.URLChange)
	if err != nil {
		return "", err
	}
	scheme := cmp.Or(r.Scheme, s.req.scheme)
	port := defaultPort(scheme)
	if r.Port != 0 {
		port = strconv.Itoa(int(r.Port))
	} else if r.Scheme == "" {
		port = s.listenerPort()
	}
	if port != defaultPort(scheme) {
		host += ":" + port
	}
	target := path.Escaped
	if !strings.HasPrefix(suffix, "?") { // as in Envoy, the filter's query replaces the request's
		target = s.req.withQuery(target)
	}
	return scheme + "://" + host + target + suffix, nil
}

func defaultPort(scheme string) string {
	if scheme == "https" {
		return "443"
	}
	return "80"
}

// listenerPort returns the port to which the client connected.
func (s *selection) listenerPort() string {
	if (s.req.scheme == "https") != (s.gateway.id.kind == tlsPort) { // a trusted proxy has changed the scheme
		return cmp.Or(s.req.port, defaultPort(s.req.scheme))
	}
	return s.gateway.number
}

// changedPath returns the new path, and the query and fragment that the filter appends to it. It fails if the rest of the
// request's path could leave the new prefix.
func (s *selection) changedPath(change *routing.URLChange) (changed urlpath.Path, suffix string, err error) {
	if change.Path == nil {
		return s.req.path, "", nil
	}
	path, suffix := urlpath.Split(*change.Path)
	if change.Prefix && s.route.regexp == nil {
		rest := s.req.path.Escaped // which has the same slashes as the decoded path that was matched
		for range strings.Count(s.route.path, "/") {
			rest = rest[1+len(firstSegment(rest)):]
		}
		path = strings.TrimSuffix(path, "/") + rest
	}
	changed, err = urlpath.Rewrite("$1", []string{"", path})
	return changed, suffix, err
}

func (s *selection) filterRequest(out *http.Request) {
	for _, f := range s.filters {
		if changes := f.RequestHeaders; changes != nil {
			// The client must not get around a filter by another spelling.
			maps.DeleteFunc(out.Header, func(name string, _ []string) bool { return replaces(changes, name) })
			changeHeaders(out.Header, changes)
			out.Host = cmp.Or(out.Header.Get("Host"), out.Host)
			delete(out.Header, "Host")
		}
		if f.Rewrite != nil {
			out.Host = cmp.Or(f.Rewrite.Hostname, out.Host)
		}
	}
}

// replaces reports whether a filter sets or removes a header, in any spelling. No filter touches the headers that frame a message.
func replaces(changes *routing.HeaderChanges, name string) bool {
	if routing.IsFraming(name) {
		return false
	}
	return slices.ContainsFunc(changes.Set, func(h routing.Header) bool { return sameName(h.Name, name) }) ||
		slices.ContainsFunc(changes.Remove, func(removed string) bool { return sameName(removed, name) })
}

func (s *selection) filterResponse(h http.Header) {
	for _, f := range s.filters {
		if f.CORS != nil {
			cors.Apply(f.CORS, s.req.in, h)
		}
		if f.ResponseHeaders != nil {
			changeHeaders(h, f.ResponseHeaders)
		}
	}
}

// changeHeaders skips the headers that frame a message, although the control plane sends none.
func changeHeaders(h http.Header, changes *routing.HeaderChanges) {
	for _, field := range changes.Set {
		if !routing.IsFraming(field.Name) {
			h.Set(field.Name, field.Value)
		}
	}
	for _, field := range changes.Add {
		if !routing.IsFraming(field.Name) {
			h[field.Name] = append(slices.Clip(h[field.Name]), field.Value) // headers may share an array
		}
	}
	for _, name := range changes.Remove {
		if !routing.IsFraming(name) {
			h.Del(name)
		}
	}
}
