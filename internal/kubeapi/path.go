package kubeapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
)

// path is a parsed request method and URL.
type path struct {
	// resource means that the target is an object or a collection, and verb the
	// operation on it. verb is empty if the method is not valid there.
	resource bool
	verb     string
	api.Target
	// rest is the decoded path after "proxy", including the leading slash; rawRest
	// is the path as it was sent. Both may be empty.
	rest, rawRest string
	// routes means that the path is routing.FeedPath.
	routes bool
}

// parsePath parses paths of the forms
//
//	/api/VERSION[/watch][/namespaces/NS]/RESOURCE[/NAME[/SUBRESOURCE]]
//	/apis/GROUP/VERSION…
//	/api/VERSION[/namespaces/NS]/RESOURCE/NAME/proxy[/ANYTHING]
//
// All other paths are non-resource paths.
func parsePath(method string, u *url.URL) path {
	full := u.Path
	var p path
	if before, rest, ok := cutProxy(u.Path); ok {
		full = before
		p.rest = rest
		// Encoded slashes in the rest must stay encoded.
		_, p.rawRest, ok = cutProxy(u.EscapedPath())
		if !ok {
			p.rawRest = ""
		}
	}
	parts := strings.Split(strings.Trim(full, "/"), "/")
	switch {
	case len(parts) >= 3 && slices.Contains(parts[:3], ""): // an empty group or version would be a second path to a resource
		return path{}
	case len(parts) >= 3 && parts[0] == "api":
		p.Version = parts[1]
		parts = parts[2:]
	case len(parts) >= 4 && parts[0] == "apis":
		p.Group = parts[1]
		p.Version = parts[2]
		parts = parts[3:]
	default:
		return path{routes: u.Path == routing.FeedPath}
	}
	watch := false
	if parts[0] == "watch" && len(parts) > 1 {
		watch = true
		parts = parts[1:]
	}
	if parts[0] == "namespaces" && len(parts) > 2 && !isNamespaceSubresource(p.Group, parts[2:]) {
		p.Namespace = parts[1]
		parts = parts[2:]
	}
	if slices.Contains(parts, "") {
		return path{}
	}
	if len(parts) > 3 {
		return path{}
	}
	p.Resource = parts[0]
	if len(parts) > 1 {
		p.Name = parts[1]
	}
	if len(parts) > 2 {
		p.Subresource = parts[2]
	}
	p.resource = true
	p.verb = verb(method, p.Target, watch || isTrue(u.Query(), "watch"), watch)
	return p
}

// isNamespaceSubresource reports whether the parts after /namespaces/NAME name a subresource of the Namespace itself, and
// not a resource in it.
func isNamespaceSubresource(group string, rest []string) bool {
	if group != "" || len(rest) != 1 {
		return false
	}
	return rest[0] == "status" || rest[0] == "finalize"
}

// cutProxy splits a path after the proxy subresource of a pod, service or node.
func cutProxy(p string) (before, rest string, ok bool) {
	for _, under := range []string{"/api/v1/namespaces/", "/api/v1/nodes/"} {
		tail, found := strings.CutPrefix(p, under)
		if !found {
			continue
		}
		parts := strings.SplitN(tail, "/", 5)
		at := 3 // NS, RESOURCE, NAME, proxy
		if under == "/api/v1/nodes/" {
			at = 1
		}
		if len(parts) <= at || parts[at] != "proxy" {
			return "", "", false
		}
		if namespaced := at == 3; namespaced && parts[1] != "pods" && parts[1] != "services" {
			return "", "", false
		}
		before = under + strings.Join(parts[:at+1], "/")
		return before, p[len(before):], true
	}
	return "", "", false
}

// verb returns the API verb for a method. GET of one object is a watch only
// under the deprecated watch path.
func verb(method string, t api.Target, watch, old bool) string {
	named := t.Name != ""
	switch method {
	case http.MethodGet, http.MethodHead:
		switch {
		case named && !old:
			return "get"
		case watch:
			return "watch"
		}
		return "list"
	case http.MethodPost:
		if !named || t.Subresource != "" {
			return "create"
		}
	case http.MethodPut:
		if named {
			return "update"
		}
	case http.MethodPatch:
		if named {
			return "patch"
		}
	case http.MethodDelete:
		if !named {
			return "deletecollection"
		}
		if t.Subresource == "" || t.Subresource == "proxy" {
			return "delete"
		}
	}
	return ""
}

// stream reports whether the path is one of a pod's streams.
func (p path) stream() bool {
	if !p.coreResource() || p.Resource != "pods" {
		return false
	}
	switch p.Subresource {
	case "log", "exec", "attach", "portforward":
		return true
	}
	return false
}

// coreResource reports whether the path is a resource below /api/v1.
func (p path) coreResource() bool { return p.resource && p.Group == "" && p.Version == "v1" }

// streamVerb returns the verb that a stream needs, whatever the method: WebSockets begin with GET.
func (p path) streamVerb() string {
	if p.Subresource == "log" {
		return "get"
	}
	return "create"
}

// proxied reports whether the path is a proxy subresource.
func (p path) proxied() bool {
	if !p.coreResource() || p.Subresource != "proxy" {
		return false
	}
	return p.Resource == "pods" || p.Resource == "services" || p.Resource == "nodes"
}

// longRunning reports whether a request has no time limit.
func (p path) longRunning() bool { return p.verb == "watch" || p.stream() || p.proxied() || p.routes }

// mutating reports whether a request counts as a write.
func (p path) mutating() bool {
	switch p.verb {
	case "get", "list", "watch":
		return false
	}
	return p.resource
}

// isTrue reads a boolean parameter as Kubernetes does: present and neither
// "false" nor "0".
func isTrue(q url.Values, name string) bool {
	v, ok := q[name]
	if !ok || len(v) == 0 {
		return false
	}
	return !strings.EqualFold(v[0], "false") && v[0] != "0"
}
