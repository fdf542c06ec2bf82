package kubeapi

import (
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/kubeapi/discovery"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// objectHandler translates the requests for objects into calls of api.Resources, and renders the results.
type objectHandler struct {
	api     api.Resources
	render  *render.Renderer
	docs    *discovery.Current
	access  *access
	metrics *metrics
}

// serve passes a request to the handler for its verb.
func (h *objectHandler) serve(c *call) error {
	switch c.path.verb {
	case "get":
		return h.get(c)
	case "list":
		return h.list(c)
	case "watch":
		return h.watch(c)
	case "create":
		return h.create(c)
	case "update":
		return h.update(c)
	case "patch":
		return h.patch(c)
	case "delete":
		return h.delete(c)
	case "deletecollection":
		return h.deleteCollection(c)
	}
	return errMethod()
}

// allowed runs the checks that the API server runs before it parses options and
// bodies: whether the user is authorized, and whether the resource supports the
// verb.
func (h *objectHandler) allowed(c *call) error {
	t := c.path.Target
	verb := c.path.verb
	if verb == "" {
		return errMethod()
	}
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	if err := h.access.authorize(c.user, t, verb); err != nil {
		return err
	}
	verbs := k.Verbs
	if sub, ok := k.Subresource(t.Subresource); ok {
		verbs = sub.Verbs
	}
	if !slices.Contains(verbs, verb) {
		return errMethod()
	}
	return nil
}
