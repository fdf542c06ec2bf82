package kubeapi

import (
	"net/http"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// decode decodes the body of a create or update.
func (h *objectHandler) decode(c *call, k *api.Kind, validation string) (runtime.Object, error) {
	want := k.GVK()
	obj := runtime.Object(nil)
	if sub, ok := k.Subresource(c.path.Subresource); ok {
		want = k.Body(sub)
		if sub.New != nil {
			obj = sub.New()
		}
	} else if c.path.Subresource != "" {
		return nil, h.notServed(c)
	}
	if obj == nil {
		obj = k.New()
	}
	media, err := mediaType(c.r)
	if err != nil {
		return nil, err
	}
	if err := authz.CheckSize(c.path.Target, len(c.sent)); err != nil {
		return nil, err
	}
	if media == api.MediaYAML {
		if err := authz.CheckYAML(c.path.Target, c.sent); err != nil {
			return nil, err
		}
	}
	warnings, err := api.Decode(media, c.sent, want, obj, validation)
	if err == nil {
		c.entry.Request(obj)
	}
	c.reply.warn = append(c.reply.warn, warnings...)
	return obj, err
}

// prepare parses the request of a create or update.
func (h *objectHandler) prepare(c *call) (k *api.Kind, f render.Form, o api.WriteOptions, obj runtime.Object, err error) {
	if k, err = h.kind(c); err != nil {
		return
	}
	forms := []render.As{render.Table, render.Partial}
	if k.Computed {
		forms = nil // reviews are not stored, so they have no table or metadata form
	}
	if f, err = c.form(k, forms...); err != nil {
		return
	}
	if o, err = c.writeOptions(""); err != nil {
		return
	}
	obj, err = h.decode(c, k, o.FieldValidation)
	return
}

// create handles POST.
func (h *objectHandler) create(c *call) error {
	k, f, o, obj, err := h.prepare(c)
	if err != nil {
		return err
	}
	v, err := h.api.Create(c.r.Context(), c.user, c.path.Target, obj, o)
	if err != nil {
		return err
	}
	if st, ok := v.Object.(*metav1.Status); ok { // for requests whose body is not stored, such as bindings
		c.reply.warn = append(c.reply.warn, v.Warnings...)
		return c.reply.object(http.StatusCreated, st)
	}
	return h.value(c, http.StatusCreated, f, k, v)
}

// update handles PUT.
func (h *objectHandler) update(c *call) error {
	k, f, o, obj, err := h.prepare(c)
	if err != nil {
		return err
	}
	v, err := h.api.Update(c.r.Context(), c.user, c.path.Target, obj, o)
	if err != nil {
		return err
	}
	return h.value(c, written(v), f, k, v)
}

// written returns the HTTP status of an update, which may have created the
// object.
func written(v api.Value) int {
	if v.Created {
		return http.StatusCreated
	}
	return http.StatusOK
}

// patch handles PATCH.
func (h *objectHandler) patch(c *call) error {
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.Partial)
	if err != nil {
		return err
	}
	pt, err := patchType(c.r)
	if err != nil {
		return err
	}
	o, err := c.writeOptions(pt)
	if err != nil {
		return err
	}
	c.entry.Patch(c.sent)
	v, err := h.api.Patch(c.r.Context(), c.user, c.path.Target, pt, c.sent, o)
	if err != nil {
		return err
	}
	return h.value(c, written(v), f, k, v)
}

// patchType returns the type of a patch from its media type.
func patchType(r *http.Request) (types.PatchType, error) {
	known := []types.PatchType{types.JSONPatchType, types.MergePatchType, types.StrategicMergePatchType, types.ApplyPatchType}
	media, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	media = strings.TrimSpace(media)
	var names []string
	for _, pt := range known {
		if string(pt) == media {
			return pt, nil
		}
		names = append(names, string(pt))
	}
	return "", apierr.UnsupportedMediaType("the body of the request was in an unknown format - accepted media types include: %s",
		strings.Join(names, ", "))
}
