package kubeapi

import (
	"context"
	"net/http"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// get handles GET of one object or subresource.
func (h *objectHandler) get(c *call) error {
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.Partial)
	if err != nil {
		return err
	}
	v, err := h.api.Get(c.r.Context(), c.user, c.path.Target,
		api.GetOptions{ResourceVersion: c.r.URL.Query().Get("resourceVersion")})
	if err != nil {
		return err
	}
	return h.value(c, http.StatusOK, f, k, v)
}

// value writes an object as the response.
func (h *objectHandler) value(c *call, status int, f render.Form, k *api.Kind, v api.Value) error {
	c.reply.warn = append(c.reply.warn, v.Warnings...)
	h.auditValue(c, v)
	return c.reply.answer(status, f.ContentType(), func(w *body) error { return h.render.Value(w, f, k, v) })
}

// list handles GET of a collection.
func (h *objectHandler) list(c *call) error {
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.PartialList, render.Partial)
	if err != nil {
		return err
	}
	o, sel, err := listOptions(c.r.URL.Query())
	if err != nil {
		return err
	}
	ctx := c.r.Context()
	if o.TimeoutSeconds != nil && *o.TimeoutSeconds > 0 && *o.TimeoutSeconds < 3600 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, seconds.Duration(*o.TimeoutSeconds))
		defer cancel()
	}
	page, err := h.api.List(ctx, c.user, c.path.Target, api.ListOptions{
		Selection: sel, Limit: o.Limit, Continue: o.Continue,
		ResourceVersion: o.ResourceVersion, ResourceVersionMatch: o.ResourceVersionMatch,
	})
	if err != nil {
		return err
	}
	h.auditPage(c, page)
	c.reply.warn = append(c.reply.warn, page.Warnings...)
	return c.reply.answer(http.StatusOK, f.ContentType(), func(w *body) error { return h.render.Page(w, f, page) })
}

// kind returns the kind that the path names.
func (h *objectHandler) kind(c *call) (*api.Kind, error) {
	t := c.path.Target
	k, err := api.Find(c.r.Context(), h.api.Codec().Catalog(), t)
	if err == nil && k == nil {
		err = h.notServed(c)
	}
	return k, err
}

// notServed returns the error for an unknown resource, or an authorization error
// if the user may not access it.
func (h *objectHandler) notServed(c *call) error {
	if err := h.access.authorize(c.user, c.path.Target, c.path.verb); err != nil {
		return err
	}
	if _, ok := h.docs.Now().Resources(c.path.Group, c.path.Version); !ok {
		return errNoPage
	}
	return errNotServed()
}

func errNotServed() error {
	return apierr.New(apierr.ErrNotFound, "the server could not find the requested resource")
}
