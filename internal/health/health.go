// Package health serves wherry.v1.Status. It collects the observations for package problems, and shows each
// user the part of the result that the user may read.
package health

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/imageupdates"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/store"
)

// Nodes is what the service needs of dispatch.Server.
type Nodes interface {
	Vitals() map[string]assignment.Vitals
	Nodes() []string
	History(
		ctx context.Context, nodes []string, r *wherryv1.GetUsageRequest,
		visit func(node string, r *wherryv1.GetUsageResponse),
	)
}

// Server implements wherryv1.StatusServer.
type Server struct {
	wherryv1.UnimplementedStatusServer

	Store store.Store
	Nodes Nodes
	// Images asks the registries for newer images.
	Images *imageupdates.Checker
	// Routes returns the member's compiled routes (routefeed.Feed.Compiled).
	Routes func(*store.Snapshot) (ingresses.Result, error)
	// CheckRestore returns why the restore of an administrator would be refused (history.Server.CheckRestore).
	CheckRestore func(context.Context, api.User, restoreplan.Request) error
	// Self is the administrator for whom the remedies in alerts are checked.
	Self api.User
	// Members returns the members' names, addresses and roles.
	Members func() []problems.Member
	// Ask lets the member at an address describe itself.
	Ask       func(ctx context.Context, address string) (*internalv1.VersionResponse, error)
	Identify  func(context.Context) (api.User, error)
	Authorize func(u api.User, t api.Target, verb string) error
	Log       *slog.Logger

	survey      survey
	imageChecks keyed.Locks // by user

	// mu allows one call of problems.Find at a time. It is never held while waiting for the network.
	mu   sync.Mutex
	last search
}

// Run searches about every minute until ctx ends, so that the beginning of a problem is known even if no object
// records it. Followers search too, because every member answers from its own searches. Writes cause no search.
func (s *Server) Run(ctx context.Context) error {
	for wake.Sleep(ctx, time.Minute) {
		if !s.searchIsDue() {
			continue
		}
		if _, _, err := s.find(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("search for problems failed", "err", err)
		}
	}
	return nil
}

// Alerts returns the sender of alerts.
func (s *Server) Alerts() alerts.Sender {
	return alerts.Sender{
		Store:  s.Store,
		Find:   s.find,
		Plan:   s.plannerFor(s.Self),
		Weekly: imagesNote,
		Dial:   outbound.Dialer().DialContext,
		Log:    s.Log,
	}
}

// TestAlerts implements wherryv1.StatusServer. The caller needs the right to add receivers.
func (s *Server) TestAlerts(
	ctx context.Context, r *wherryv1.TestAlertsRequest,
) (*wherryv1.TestAlertsResponse, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return nil, err
	}
	receivers := api.Target{Resource: "secrets", Namespace: metav1.NamespaceSystem}
	if err := s.Authorize(user, receivers, "create"); err != nil {
		return nil, err
	}
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.TestAlertsResponse{}
	if r.GetValidateOnly() {
		return resp, nil
	}
	results := s.Alerts().Test(ctx, snap)
	for _, name := range slices.Sorted(maps.Keys(results)) {
		resp.Results = append(resp.Results, &wherryv1.AlertResult{Receiver: name, Error: results[name]})
	}
	return resp, nil
}
