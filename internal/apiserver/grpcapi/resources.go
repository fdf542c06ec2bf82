// Package grpcapi serves the API over gRPC, as package kubeapi does over HTTP: it translates the calls of
// wherry.v1.Resources into those of an apiserver.Server, audits calls, and answers health checks.
package grpcapi

import (
	"context"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Service serves wherry.v1.Resources over gRPC with the methods of a Server.
type Service struct {
	wherryv1.UnimplementedResourcesServer
	s *apiserver.Server
	// user returns the identity of the caller.
	user   func(context.Context) (api.User, error)
	frames api.Frames[eventID]
	parser *parser
	// Unread is how long a send to a stream may block because the client does not read.
	Unread time.Duration
	// Audit gets an entry for each object that Apply writes. It may be nil.
	Audit *audit.Log
	// EnterWrite acquires a slot of the limit on concurrent writes for Apply, which as a stream gets none from the
	// interceptors.
	EnterWrite func(api.User) (leave func(), err error)
}

// NewService returns a Service for s. user returns the identity of the caller.
func NewService(s *apiserver.Server, user func(context.Context) (api.User, error)) *Service {
	unlimited := func(api.User) (func(), error) { return func() {}, nil }
	return &Service{s: s, user: user, parser: new(parser), Unread: time.Minute, EnterWrite: unlimited}
}

// call is what all calls about objects have in common.
type call struct {
	user    api.User
	target  api.Target
	encoder encoder
}

// begin identifies the user and the target of a call. If the target's kind is unknown, it waits for the
// CustomResourceDefinitions that were committed before the call.
func (g *Service) begin(ctx context.Context, named *wherryv1.Target, format wherryv1.Format) (c call, err error) {
	if c.user, err = g.user(ctx); err != nil {
		return c, err
	}
	if c.encoder, err = newEncoder(g.s.Codec(), format); err != nil {
		return c, err
	}
	c.target = target(named)
	if c.target.Resource == "" {
		return c, apierr.BadField("target.resource", "must be the plural name of a resource, such as pods")
	}
	k, err := api.Find(ctx, g.s.Codec().Catalog(), c.target)
	if _, known := g.s.Kinds().Resource(c.target.Group, c.target.Version, c.target.Resource); err == nil && k == nil && known {
		err = apiserver.NoResource() // objects are stored in this version, but it is not served
	}
	return c, err
}

// ListKinds implements wherryv1.ResourcesServer.
func (g *Service) ListKinds(context.Context, *wherryv1.ListKindsRequest) (*wherryv1.ListKindsResponse, error) {
	out := &wherryv1.ListKindsResponse{}
	for _, k := range g.s.Kinds().All() {
		kind := &wherryv1.Kind{
			Group: k.Group, Version: k.Version, Kind: k.Kind, Resource: k.Resource, Singular: k.Singular,
			Namespaced: k.Namespaced, Verbs: k.Verbs, ShortNames: k.ShortNames, Categories: k.Categories,
		}
		for _, sub := range k.Subresources {
			kind.Subresources = append(kind.Subresources,
				&wherryv1.Subresource{Name: sub.Name, Group: sub.Group, Version: sub.Version, Kind: sub.Kind, Verbs: sub.Verbs})
		}
		out.Kinds = append(out.Kinds, kind)
	}
	return out, nil
}

// Get implements wherryv1.ResourcesServer.
func (g *Service) Get(ctx context.Context, r *wherryv1.GetRequest) (*wherryv1.GetResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), r.GetFormat())
	if err != nil {
		return nil, err
	}
	v, err := g.s.Get(ctx, c.user, c.target, api.GetOptions{ResourceVersion: r.GetResourceVersion()})
	if err != nil {
		return nil, blameNamed(c.target, "resource_version", err)
	}
	object, err := c.encoder.value(v)
	return &wherryv1.GetResponse{Object: object, Warnings: v.Warnings}, err
}

// List implements wherryv1.ResourcesServer.
func (g *Service) List(ctx context.Context, r *wherryv1.ListRequest) (*wherryv1.ListResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), r.GetFormat())
	if err != nil {
		return nil, err
	}
	o, err := listOptions(r)
	if err != nil {
		return nil, err
	}
	p, err := g.s.ListWithin(ctx, c.user, c.target, o, c.encoder.pageLimit())
	if err != nil {
		return nil, blameList(r.GetResourceVersion(), r.GetPageToken(), r.GetSelection() != nil, err)
	}
	objects, err := c.encoder.page(p)
	return &wherryv1.ListResponse{
		Objects:         objects,
		NextPageToken:   p.Continue,
		ResourceVersion: strconv.FormatUint(p.Revision, 10),
		RemainingCount:  p.Remaining,
		Warnings:        p.Warnings,
	}, err
}

// Create implements wherryv1.ResourcesServer.
func (g *Service) Create(ctx context.Context, r *wherryv1.CreateRequest) (*wherryv1.CreateResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), formatOf(r.GetObject()))
	if err != nil {
		return nil, err
	}
	o := writeOptions(r.GetOptions(), r.GetValidateOnly())
	obj, warnings, err := g.decodeFor(ctx, c, "create", r.GetObject(), o.FieldValidation)
	if err != nil {
		return nil, err
	}
	v, err := g.s.Create(ctx, c.user, c.target, obj, o)
	if err != nil {
		return nil, blame("object", err)
	}
	object, err := c.encoder.value(withStatusKind(v))
	return &wherryv1.CreateResponse{Object: object, Warnings: append(warnings, v.Warnings...)}, err
}

// decodeFor decodes and audits the object of a write, unless the user may not make the write: decoding costs far more than sending.
func (g *Service) decodeFor(
	ctx context.Context, c call, verb string, o *wherryv1.Object, validation string,
) (runtime.Object, []string, error) {
	if err := g.s.Authorize(c.user, c.target, verb); err != nil {
		return nil, nil, err
	}
	if err := authz.CheckSize(c.target, len(o.GetJson())+len(o.GetProtobuf().GetValue())); err != nil {
		return nil, nil, err
	}
	obj, warnings, err := decode(g.s.Kinds(), c.target, o, validation)
	if err == nil {
		audit.FromContext(ctx).Request(obj)
	}
	return obj, warnings, err
}

// withStatusKind sets the kind of a Status, with which some subresources answer.
func withStatusKind(v api.Value) api.Value {
	if s, ok := v.Object.(*metav1.Status); ok {
		s.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
	}
	return v
}

// Update implements wherryv1.ResourcesServer.
func (g *Service) Update(ctx context.Context, r *wherryv1.UpdateRequest) (*wherryv1.UpdateResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), formatOf(r.GetObject()))
	if err != nil {
		return nil, err
	}
	o := writeOptions(r.GetOptions(), r.GetValidateOnly())
	obj, warnings, err := g.decodeFor(ctx, c, "update", r.GetObject(), o.FieldValidation)
	if err != nil {
		return nil, err
	}
	v, err := g.s.Update(ctx, c.user, c.target, obj, o)
	if err != nil {
		return nil, blameNamed(c.target, "object", err)
	}
	object, err := c.encoder.value(v)
	return &wherryv1.UpdateResponse{Object: object, Warnings: append(warnings, v.Warnings...), Created: v.Created}, err
}

// Patch implements wherryv1.ResourcesServer.
func (g *Service) Patch(ctx context.Context, r *wherryv1.PatchRequest) (*wherryv1.PatchResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), r.GetFormat())
	if err != nil {
		return nil, err
	}
	pt, ok := patchTypes[r.GetType()]
	if !ok {
		return nil, apierr.BadField("type", "unknown patch type %s; use JSON, MERGE, STRATEGIC or APPLY", r.GetType())
	}
	if e := audit.FromContext(ctx); e.Wants(audit.Request) && g.s.Authorize(c.user, c.target, "patch") == nil {
		e.Patch([]byte(r.GetPatch()))
	}
	v, err := g.s.Patch(ctx, c.user, c.target, pt, []byte(r.GetPatch()), writeOptions(r.GetOptions(), r.GetValidateOnly()))
	if err != nil {
		return nil, blamePatch(c.target, err)
	}
	object, err := c.encoder.value(v)
	return &wherryv1.PatchResponse{Object: object, Warnings: v.Warnings, Created: v.Created}, err
}

// Delete implements wherryv1.ResourcesServer.
func (g *Service) Delete(ctx context.Context, r *wherryv1.DeleteRequest) (*wherryv1.DeleteResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), r.GetFormat())
	if err != nil {
		return nil, err
	}
	options := deleteOptions(r.GetOptions(), r.GetValidateOnly())
	audit.FromContext(ctx).Request(&options)
	d, err := g.s.Delete(ctx, c.user, c.target, options)
	if err != nil {
		return nil, blameNamed(c.target, "options", err)
	}
	answer := d.Value
	if d.Gone && !d.Kind.DeleteAnswersObject {
		answer = withStatusKind(api.Value{Object: &metav1.Status{
			Status:  metav1.StatusSuccess,
			Details: &metav1.StatusDetails{Name: c.target.Name, Group: d.Kind.Group, Kind: d.Kind.Resource, UID: d.UID},
		}})
	}
	object, err := c.encoder.value(answer)
	return &wherryv1.DeleteResponse{Object: object, Gone: d.Gone, Warnings: d.Warnings}, err
}

// DeleteCollection implements wherryv1.ResourcesServer.
func (g *Service) DeleteCollection(ctx context.Context, r *wherryv1.DeleteCollectionRequest) (*wherryv1.DeleteCollectionResponse, error) {
	c, err := g.begin(ctx, r.GetTarget(), r.GetFormat())
	if err != nil {
		return nil, err
	}
	o, err := listOptions(r)
	if err != nil {
		return nil, err
	}
	within := 0
	if r.GetReturnObjects() {
		within = c.encoder.pageLimit()
	}
	options := deleteOptions(r.GetOptions(), r.GetValidateOnly())
	audit.FromContext(ctx).Request(&options)
	p, err := g.s.DeleteCollectionWithin(ctx, c.user, c.target, o, options, within)
	if err != nil {
		return nil, blameList(r.GetResourceVersion(), r.GetPageToken(), r.GetSelection() != nil, err)
	}
	out := &wherryv1.DeleteCollectionResponse{
		NextPageToken:   p.Continue,
		ResourceVersion: strconv.FormatUint(p.Revision, 10),
		RemainingCount:  p.Remaining,
		DeletedCount:    int64(len(p.Records)),
		Warnings:        p.Warnings,
	}
	if r.GetReturnObjects() {
		out.Objects, err = c.encoder.page(p)
	}
	return out, err
}
