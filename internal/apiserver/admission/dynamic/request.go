package dynamic

import (
	"context"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/wherry-project/wherry/internal/api"
	own "github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/store"
)

// request adapts an admission request to Kubernetes' admission libraries.
type request struct {
	*own.Request
	// attributes describes the request in the request version, without its objects.
	attributes admission.Attributes
	// equivalent holds the other served versions of the object's kind.
	equivalent []*api.Kind
}

// view is a version of a request's resource.
type view struct {
	resource schema.GroupVersionResource
	kind     schema.GroupVersionKind
	// as is the kind to convert the object to; nil if the request has a Body instead.
	as *api.Kind
}

// reviewed wraps r for policies and webhooks. It sets the object's apiVersion and kind up front, because
// validating webhooks read the object concurrently.
func reviewed(r *own.Request) *request {
	if r.Object != nil {
		r.Object.GetObjectKind().SetGroupVersionKind(r.Kind.GVK())
	}
	return newRequest(r)
}

func newRequest(r *own.Request) *request {
	out := &request{Request: r}
	k := r.Requested
	object := r.Old
	if r.Object != nil {
		object = r.Object
	}
	namespace := r.Namespace
	name := r.Name
	if object != nil {
		namespace = object.GetNamespace()
		name = object.GetName()
	}
	if k.Resource == "namespaces" && k.Group == "" {
		namespace = name
	}
	v := viewOf(r, k)
	subresource := r.Subresource
	if r.Scale {
		subresource = "scale"
	}
	u := &user.DefaultInfo{Name: r.User.Name, UID: r.User.UID, Groups: r.User.Groups, Extra: r.User.Extra}
	out.attributes = admission.NewAttributesRecord(nil, nil, v.kind, namespace, name, v.resource, subresource,
		admission.Operation(r.Operation), r.Options, r.DryRun, u)
	if r.Body == nil {
		for _, other := range r.Snapshot.Codec().Kinds().All() {
			if other != k && other.Stored() == k.Stored() {
				out.equivalent = append(out.equivalent, other)
			}
		}
	}
	return out
}

// viewOf returns the view of a request in version k.
func viewOf(r *own.Request, k *api.Kind) view {
	v := view{resource: schema.GroupVersionResource{Group: k.Group, Version: k.Version, Resource: k.Resource}, kind: k.GVK(), as: k}
	switch {
	case r.Body != nil:
		v.kind = r.Body.GetObjectKind().GroupVersionKind()
		v.as = nil
	case r.Scale:
		v.kind = autoscalingv1.SchemeGroupVersion.WithKind("Scale")
	}
	return v
}

// old returns the existing object in version v, or nil.
func (r *request) old(ctx context.Context, v view) (runtime.Object, error) {
	switch {
	case r.Old == nil || v.as == nil:
		return nil, nil
	case r.Scale:
		return r.scale(ctx, r.Old)
	}
	return encodable(v.as.FromStored(ctx, r.Old))
}

// object returns the new object or the body in version v, or nil.
func (r *request) object(ctx context.Context, v view) (runtime.Object, error) {
	switch {
	case v.as == nil:
		return r.Body, nil
	case r.Object == nil:
		return nil, nil
	case r.Scale:
		return r.scale(ctx, r.Object)
	}
	return encodable(v.as.FromStored(ctx, r.Object))
}

// scale returns the Scale of a stored object. It uses the request version, because other versions may
// lack the scale subresource.
func (r *request) scale(ctx context.Context, obj api.Object) (*autoscalingv1.Scale, error) {
	shown, err := r.Requested.FromStored(ctx, obj)
	if err != nil {
		return nil, err
	}
	return r.Requested.ScaleOf(shown), nil
}

// encodable returns a converted object as a type that Kubernetes' libraries understand.
func encodable(obj api.Object, err error) (runtime.Object, error) {
	if err != nil {
		return nil, err
	}
	d, ok := obj.(*api.Dynamic)
	if !ok {
		return obj, nil
	}
	all, err := d.Map()
	if err != nil {
		return nil, err
	}
	return &unstructured.Unstructured{Object: all}, nil
}

// versioned returns the request's attributes with both objects in version v, as
// input for expressions.
func (r *request) versioned(ctx context.Context, v view) (*admission.VersionedAttributes, error) {
	out := &admission.VersionedAttributes{Attributes: r.attributes, VersionedKind: v.kind}
	old, err := r.old(ctx, v)
	if err != nil {
		return nil, err
	}
	if old != nil {
		out.VersionedOldObject.Set(old)
	}
	obj, err := r.object(ctx, v)
	if err != nil {
		return nil, err
	}
	if obj != nil {
		out.VersionedObject.Set(obj)
	}
	return out, nil
}

// isForNamespace reports whether the object is a Namespace. A custom resource may have the same plural in its own group.
func (r *request) isForNamespace() bool { return r.Requested.KeyResource() == namespaces }

// namespace returns the object's Namespace, or nil for a cluster-scoped object.
func (r *request) namespace() (*corev1.Namespace, error) {
	name := r.attributes.GetNamespace()
	if name == "" || r.isForNamespace() {
		return nil, nil
	}
	return store.Get[*corev1.Namespace](r.Snapshot, api.Key{Resource: namespaces, Name: name})
}
