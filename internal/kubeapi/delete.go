package kubeapi

import (
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// deleteOptions reads the options from the body or, if there is none, from the
// query.
func (c *call) deleteOptions() (o metav1.DeleteOptions, err error) {
	if len(c.sent) > 0 {
		media, err := mediaType(c.r)
		if err != nil {
			return o, err
		}
		want := metav1.SchemeGroupVersion.WithKind("DeleteOptions")
		want.Group = ""
		if _, err := api.Decode(media, c.sent, want, &o, api.ValidateIgnore); err != nil {
			return o, err
		}
	} else {
		q := c.r.URL.Query()
		if err := metav1.Convert_url_Values_To_v1_DeleteOptions(&q, &o, nil); err != nil {
			return o, apierr.BadRequest("%w", err)
		}
	}
	c.entry.Request(&o)
	if errs := metavalidation.ValidateDeleteOptions(&o); len(errs) > 0 {
		return o, invalidOptions("DeleteOptions", errs)
	}
	return o, nil
}

// delete handles DELETE of one object.
func (h *objectHandler) delete(c *call) error {
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.Partial)
	if err != nil {
		return err
	}
	o, err := c.deleteOptions()
	if err != nil {
		return err
	}
	d, err := h.api.Delete(c.r.Context(), c.user, c.path.Target, o)
	if err != nil {
		return err
	}
	if !d.Gone || d.Kind.DeleteAnswersObject {
		return h.value(c, http.StatusOK, f, k, d.Value)
	}
	c.reply.warn = append(c.reply.warn, d.Warnings...)
	return c.reply.object(http.StatusOK, &metav1.Status{
		TypeMeta: metav1.TypeMeta{Kind: "Status", APIVersion: "v1"},
		Status:   metav1.StatusSuccess,
		// Kubernetes sets kind to the resource name here.
		Details: &metav1.StatusDetails{Name: c.path.Name, Group: d.Kind.Group, Kind: d.Kind.Resource, UID: d.UID},
	})
}

// deleteCollection handles DELETE of a collection and returns the deleted
// objects.
func (h *objectHandler) deleteCollection(c *call) error {
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.PartialList, render.Partial)
	if err != nil {
		return err
	}
	o, err := c.deleteOptions()
	if err != nil {
		return err
	}
	l, sel, err := listOptions(c.r.URL.Query())
	if err != nil {
		return err
	}
	page, err := h.api.DeleteCollection(c.r.Context(), c.user, c.path.Target, api.ListOptions{
		Selection: sel, Limit: l.Limit, Continue: l.Continue,
		ResourceVersion: l.ResourceVersion, ResourceVersionMatch: l.ResourceVersionMatch,
	}, o)
	if err != nil {
		return err
	}
	c.reply.warn = append(c.reply.warn, page.Warnings...)
	return c.reply.answer(http.StatusOK, f.ContentType(), func(w *body) error { return h.render.Page(w, f, page) })
}
