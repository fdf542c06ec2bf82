package apiserver

import (
	"context"
	"errors"
	"reflect"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Connect asks the webhooks and policies whether u may open a stream: to a pod, or through a proxy
// subresource. The caller has authorized u. options describe the stream.
func (s *Server) Connect(ctx context.Context, u api.User, t api.Target, options runtime.Object) error {
	k, ok := s.Kinds().Resource(t.Group, t.Version, t.Resource)
	if !ok {
		return NoResource()
	}
	reviewed := options.DeepCopyObject()
	if _, err := s.admitBody(ctx, u, k, t, admission.Connect, reviewed, api.WriteOptions{}); err != nil {
		return err
	}
	// The stream uses the client's options, so admission must not have changed them.
	reviewed.GetObjectKind().SetGroupVersionKind(options.GetObjectKind().GroupVersionKind())
	if !equality.Semantic.DeepEqual(reviewed, options) {
		return apierr.Forbidden(t.Resource, t.Name,
			errors.New("a mutating webhook or policy has changed the options of the connection, which is not supported: "+
				"remove CONNECT from its operations"))
	}
	return nil
}

// admitBody runs the webhooks and policies for a request whose body is not stored, such as an Eviction,
// and returns their warnings. They may change the body.
func (s *Server) admitBody(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, op string, body runtime.Object, o api.WriteOptions,
) ([]string, error) {
	snap, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	way, _ := k.Subresource(t.Subresource)
	if way.New != nil && reflect.TypeOf(body) != reflect.TypeOf(way.New()) {
		return nil, nil // the handler refuses a body of the wrong type
	}
	body.GetObjectKind().SetGroupVersionKind(k.Body(way))
	r := s.writer.request(u, k, op, t.Subresource, o)
	r.Body = body
	r.Namespace = t.Namespace
	r.Name = t.Name
	r.Snapshot = snap
	if op == admission.Create {
		r.Options = createOptions(o)
	}
	_, err = admitted(ctx, s.dynamic.Reviews(), r)
	return r.Warnings, err
}
