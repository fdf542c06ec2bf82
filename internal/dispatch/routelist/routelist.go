// Package routelist serves wherry.v1.Routes. It describes the member's compiled routes, and leaves out what the caller
// could not learn from the objects that the caller may read, or from their statuses and Events.
package routelist

import (
	"context"
	"slices"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/rights"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/store"
)

// Server implements wherryv1.RoutesServer.
type Server struct {
	wherryv1.UnimplementedRoutesServer

	Store store.Reader
	// Compiled returns the routes of a snapshot (routefeed.Feed.Compiled).
	Compiled  func(*store.Snapshot) (ingresses.Result, error)
	Identify  func(context.Context) (api.User, error)
	Authorize func(u api.User, t api.Target, verb string) error
}

// listedResources returns the resources whose objects have entries of their own.
func listedResources() []string {
	return append([]string{view.Ingresses, gateways.Gateways}, unserved.RouteResources()...)
}

// ListRoutes implements wherryv1.RoutesServer.
func (s *Server) ListRoutes(ctx context.Context, r *wherryv1.ListRoutesRequest) (*wherryv1.ListRoutesResponse, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return nil, err
	}
	l := &listing{namespace: r.GetNamespace(), mayRead: rights.MayRead(user, s.Authorize)}
	if !slices.ContainsFunc(listedResources(), func(resource string) bool { return l.mayList(resource, l.namespace) }) {
		// The refusal is that of a list of Ingresses. If the rights have just been granted, the filter still applies.
		if err := s.Authorize(user, rights.Target(api.Key{Resource: view.Ingresses, Namespace: l.namespace}), "list"); err != nil {
			return nil, err
		}
	}
	wanted, err := parsePage(r)
	if err != nil {
		return nil, err
	}
	if l.snap, err = s.Store.Snapshot(ctx, store.At{Level: store.Linearizable}); err != nil {
		return nil, err
	}
	if l.compiled, err = s.Compiled(l.snap); err != nil {
		return nil, err
	}
	all, err := l.all()
	if err != nil {
		return nil, err
	}
	return wanted.of(all)
}
