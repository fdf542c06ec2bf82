// Package grpcapi serves the API over gRPC, as package kubeapi does over HTTP: it translates the calls of
// wherry.v1.Resources into those of an apiserver.Server, audits calls, and answers health checks.
package grpcapi

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/anypb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Service serves wherry.v1.Resources over gRPC with the methods of a Server.
type Service struct {
	wherryv1.UnimplementedResourcesServer
	s *apiserver.Server
	// user returns the identity of the caller.
	user   func(context.Context) (api.User, error)
	frames api.Frames[eventID]
	// Unread is how long a send to a watcher may block because the client does not
	// read.
	Unread time.Duration
}

// NewService returns a Service for s. user returns the identity of the caller.
func NewService(s *apiserver.Server, user func(context.Context) (api.User, error)) *Service {
	return &Service{s: s, user: user, Unread: time.Minute}
}

func target(t *wherryv1.Target) api.Target {
	return api.Target{Group: t.GetGroup(), Version: t.GetVersion(), Resource: t.GetResource(), Namespace: t.GetNamespace(),
		Name: t.GetName(), Subresource: t.GetSubresource()}
}

// call returns the user and the target of a call. If the target's kind is unknown, it waits for the
// CustomResourceDefinitions that were committed before the call.
func (g *Service) call(ctx context.Context, named *wherryv1.Target) (u api.User, t api.Target, err error) {
	if u, err = g.user(ctx); err != nil {
		return u, t, err
	}
	t = target(named)
	k, err := api.Find(ctx, g.s.Codec().Catalog(), t)
	if _, known := g.s.Kinds().Resource(t.Group, t.Version, t.Resource); err == nil && k == nil && known {
		err = apiserver.NoResource() // objects are stored in this version, but it is not served
	}
	return u, t, err
}

func selectionOf(sel *wherryv1.Selection) (out api.Selection, err error) {
	if sel.GetLabels() != "" {
		if out.Labels, err = labels.Parse(sel.GetLabels()); err != nil {
			return out, apierr.BadRequest("%w", err)
		}
	}
	if sel.GetFields() != "" {
		if out.Fields, err = fields.ParseSelector(sel.GetFields()); err != nil {
			return out, apierr.BadRequest("%w", err)
		}
	}
	return out, nil
}

func writeOptions(o *wherryv1.WriteOptions) api.WriteOptions {
	return api.WriteOptions{DryRun: o.GetDryRun(), FieldManager: o.GetFieldManager(), FieldValidation: o.GetFieldValidation(),
		Force: o.GetForce()}
}

func deleteOptions(o *wherryv1.DeleteOptions) metav1.DeleteOptions {
	var out metav1.DeleteOptions
	if o != nil {
		out.GracePeriodSeconds = o.GracePeriodSeconds
		out.OrphanDependents = o.OrphanDependents //nolint:staticcheck // old clients send it
	}
	if p := metav1.DeletionPropagation(o.GetPropagationPolicy()); p != "" {
		out.PropagationPolicy = &p
	}
	if o.GetUid() != "" || o.GetResourceVersion() != "" {
		out.Preconditions = &metav1.Preconditions{}
		if uid := types.UID(o.GetUid()); uid != "" {
			out.Preconditions.UID = &uid
		}
		if rv := o.GetResourceVersion(); rv != "" {
			out.Preconditions.ResourceVersion = &rv
		}
	}
	if o.GetDryRun() {
		out.DryRun = []string{metav1.DryRunAll}
	}
	return out
}

// Kinds implements wherryv1.ResourcesServer.
func (g *Service) Kinds(context.Context, *wherryv1.KindsRequest) (*wherryv1.KindsResponse, error) {
	out := &wherryv1.KindsResponse{}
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
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	v, err := g.s.Get(ctx, u, t, api.GetOptions{ResourceVersion: r.GetResourceVersion()})
	if err != nil {
		return nil, err
	}
	a, err := g.s.Kinds().ValueAny(v)
	return &wherryv1.GetResponse{Object: a, Warnings: v.Warnings}, err
}

// listBytes limits a page to less than gRPC's default message limit of 4 MiB.
const listBytes = 3 << 20

// List implements wherryv1.ResourcesServer.
func (g *Service) List(ctx context.Context, r *wherryv1.ListRequest) (*wherryv1.ListResponse, error) {
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	sel, err := selectionOf(r.GetSelection())
	if err != nil {
		return nil, err
	}
	p, err := g.s.ListWithin(ctx, u, t, api.ListOptions{
		Selection: sel, Limit: r.GetLimit(), Continue: r.GetContinueToken(), ResourceVersion: r.GetResourceVersion(),
		ResourceVersionMatch: metav1.ResourceVersionMatch(r.GetResourceVersionMatch()),
	}, listBytes)
	if err != nil {
		return nil, err
	}
	all, err := items(p)
	return &wherryv1.ListResponse{
		ResourceVersion: strconv.FormatUint(p.Revision, 10), ContinueToken: p.Continue, RemainingItems: p.Remaining,
		Items: all, Warnings: p.Warnings,
	}, err
}

// items returns the objects of a page.
func items(p *api.Page) (_ []*anypb.Any, err error) {
	out := make([]*anypb.Any, len(p.Records))
	for i, r := range p.Records {
		if out[i], err = p.Kind.Any(r); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// body decodes the object in a request, and returns warnings about its unknown fields.
func (g *Service) body(a *anypb.Any, o *wherryv1.WriteOptions) (obj api.Object, warnings []string, err error) {
	if api.IsCustom(a) {
		obj, warnings, err = g.s.Kinds().CustomOf(a, o.GetFieldValidation())
	} else {
		obj, err = g.s.Kinds().ObjectOf(a)
	}
	if err != nil {
		return nil, nil, apierr.BadRequest("object: %v", err)
	}
	return obj, warnings, nil
}

// Create implements wherryv1.ResourcesServer.
func (g *Service) Create(ctx context.Context, r *wherryv1.CreateRequest) (*wherryv1.CreateResponse, error) {
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	obj, warnings, err := g.body(r.GetObject(), r.GetOptions())
	if err != nil {
		return nil, err
	}
	v, err := g.s.Create(ctx, u, t, obj, writeOptions(r.GetOptions()))
	if err != nil {
		return nil, err
	}
	a, err := g.s.Kinds().ValueAny(v)
	return &wherryv1.CreateResponse{Object: a, Warnings: append(warnings, v.Warnings...)}, err
}

// Update implements wherryv1.ResourcesServer.
func (g *Service) Update(ctx context.Context, r *wherryv1.UpdateRequest) (*wherryv1.UpdateResponse, error) {
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	obj, warnings, err := g.body(r.GetObject(), r.GetOptions())
	if err != nil {
		return nil, err
	}
	v, err := g.s.Update(ctx, u, t, obj, writeOptions(r.GetOptions()))
	if err != nil {
		return nil, err
	}
	a, err := g.s.Kinds().ValueAny(v)
	return &wherryv1.UpdateResponse{Object: a, Warnings: append(warnings, v.Warnings...), Created: v.Created}, err
}

// Patch implements wherryv1.ResourcesServer.
func (g *Service) Patch(ctx context.Context, r *wherryv1.PatchRequest) (*wherryv1.PatchResponse, error) {
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	pt, ok := map[wherryv1.PatchType]types.PatchType{
		wherryv1.PatchType_PATCH_TYPE_JSON: types.JSONPatchType, wherryv1.PatchType_PATCH_TYPE_MERGE: types.MergePatchType,
		wherryv1.PatchType_PATCH_TYPE_STRATEGIC: types.StrategicMergePatchType, wherryv1.PatchType_PATCH_TYPE_APPLY: types.ApplyPatchType,
	}[r.GetType()]
	if !ok {
		return nil, apierr.BadRequest("type: unknown patch type %s; use JSON, MERGE, STRATEGIC or APPLY", r.GetType())
	}
	v, err := g.s.Patch(ctx, u, t, pt, r.GetPatch(), writeOptions(r.GetOptions()))
	if err != nil {
		return nil, err
	}
	a, err := g.s.Kinds().ValueAny(v)
	return &wherryv1.PatchResponse{Object: a, Warnings: v.Warnings, Created: v.Created}, err
}

// Delete implements wherryv1.ResourcesServer.
func (g *Service) Delete(ctx context.Context, r *wherryv1.DeleteRequest) (*wherryv1.DeleteResponse, error) {
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	d, err := g.s.Delete(ctx, u, t, deleteOptions(r.GetOptions()))
	if err != nil {
		return nil, err
	}
	out := &wherryv1.DeleteResponse{Gone: d.Gone, Warnings: d.Warnings}
	if !d.Gone || d.Kind.DeleteAnswersObject {
		out.Object, err = g.s.Kinds().ValueAny(d.Value)
		return out, err
	}
	out.Object, err = api.ToAny(&metav1.Status{
		Status:  metav1.StatusSuccess,
		Details: &metav1.StatusDetails{Name: r.GetTarget().GetName(), Group: d.Kind.Group, Kind: d.Kind.Resource, UID: d.UID},
	})
	return out, err
}

// DeleteCollection implements wherryv1.ResourcesServer.
func (g *Service) DeleteCollection(ctx context.Context, r *wherryv1.DeleteCollectionRequest) (*wherryv1.DeleteCollectionResponse, error) {
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	sel, err := selectionOf(r.GetSelection())
	if err != nil {
		return nil, err
	}
	within := 0
	if r.GetReturnItems() {
		within = listBytes
	}
	p, err := g.s.DeleteCollectionWithin(ctx, u, t, api.ListOptions{
		Selection: sel, Limit: r.GetLimit(), Continue: r.GetContinueToken(), ResourceVersion: r.GetResourceVersion(),
		ResourceVersionMatch: metav1.ResourceVersionMatch(r.GetResourceVersionMatch()),
	}, deleteOptions(r.GetOptions()), within)
	if err != nil {
		return nil, err
	}
	out := &wherryv1.DeleteCollectionResponse{
		Deleted: int64(len(p.Records)), ResourceVersion: strconv.FormatUint(p.Revision, 10),
		ContinueToken: p.Continue, RemainingItems: p.Remaining, Warnings: p.Warnings,
	}
	if r.GetReturnItems() {
		out.Items, err = items(p)
	}
	return out, err
}
