package kubeapi

import (
	"context"
	"net/http"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// get handles GET of one object or subresource.
func (c *call) get() error {
	k, err := c.kind()
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.Partial)
	if err != nil {
		return err
	}
	v, err := c.server.cfg.API.Get(c.r.Context(), c.user, c.path.Target,
		api.GetOptions{ResourceVersion: c.r.URL.Query().Get("resourceVersion")})
	if err != nil {
		return err
	}
	return c.value(http.StatusOK, f, k, v)
}

// value writes an object as the response.
func (c *call) value(status int, f render.Form, k *api.Kind, v api.Value) error {
	c.warn = append(c.warn, v.Warnings...)
	c.auditValue(v)
	return c.answer(status, f.ContentType(), func(w *body) error { return c.server.render.Value(w, f, k, v) })
}

// list handles GET of a collection.
func (c *call) list() error {
	k, err := c.kind()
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
		ctx, cancel = context.WithTimeout(ctx, time.Duration(*o.TimeoutSeconds)*time.Second)
		defer cancel()
	}
	page, err := c.server.cfg.API.List(ctx, c.user, c.path.Target, api.ListOptions{
		Selection: sel, Limit: o.Limit, Continue: o.Continue,
		ResourceVersion: o.ResourceVersion, ResourceVersionMatch: o.ResourceVersionMatch,
	})
	if err != nil {
		return err
	}
	c.auditPage(page)
	c.warn = append(c.warn, page.Warnings...)
	return c.answer(http.StatusOK, f.ContentType(), func(w *body) error { return c.server.render.Page(w, f, page) })
}

// kind returns the kind that the path names.
func (c *call) kind() (*api.Kind, error) {
	t := c.path.Target
	k, err := api.Find(c.r.Context(), c.server.cfg.API.Codec().Catalog(), t)
	if err == nil && k == nil {
		err = c.notServed()
	}
	return k, err
}

// notServed returns the error for an unknown resource, or an authorization error
// if the user may not access it.
func (c *call) notServed() error {
	if err := c.server.cfg.Authorize(c.user, c.path.Target, c.path.verb); err != nil {
		return err
	}
	if _, ok := c.server.docs.Now().Resources(c.path.Group, c.path.Version); !ok {
		return errNoPage
	}
	return errNotServed()
}

func errNotServed() error {
	return apierr.New(apierr.ErrNotFound, "the server could not find the requested resource")
}
