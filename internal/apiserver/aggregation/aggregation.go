// Package aggregation connects aggregated API servers, which APIServices register. It finds the server for a
// request, reads the servers' discovery documents, and reports their availability.
package aggregation

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	apiregv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	resource = "apiservices.apiregistration.k8s.io"
	// every is the check interval for available servers, and soon for unavailable servers. APIService
	// changes trigger at most one check per pause, because checks themselves update APIServices.
	every, soon, pause = 30 * time.Second, 2 * time.Second, time.Second
	// patience is the timeout of a discovery request.
	patience = 5 * time.Second
	// parallel limits the number of concurrent discovery requests.
	parallel = 16
)

// Config holds the dependencies of APIs.
type Config struct {
	Store  store.Store
	Client *webhook.Client
	// Report stores the status of an APIService.
	Report func(ctx context.Context, s api.Object) (api.Object, error)
	// Leader reports whether this member writes the status.
	Leader func() bool
	// Registry receives the metrics. It may be nil.
	Registry *prometheus.Registry
	Log      *slog.Logger
}

// APIs tracks the aggregated API servers of a cluster. It is safe for concurrent use.
type APIs struct {
	cfg     Config
	served  atomic.Pointer[[]Served]
	metrics metrics
}

// Served is a group version that an aggregated API server serves.
type Served struct {
	Group                          string
	GroupPriority, VersionPriority int32
	apidiscoveryv2.APIVersionDiscovery
}

// New returns the APIs of a cluster. Run must be running for Served to be up to date.
func New(cfg Config) *APIs { return &APIs{cfg: cfg, metrics: newMetrics(cfg.Registry)} }

// Served returns the group versions of the aggregated API servers. The result must not be modified; it is
// the same pointer until something changes.
func (a *APIs) Served() *[]Served { return a.served.Load() }

// Listed reports whether discovery lists a group version, which it does once the server has responded for the
// first time.
func (a *APIs) Listed(group, version string) bool {
	all := a.served.Load()
	return all != nil && slices.ContainsFunc(*all, func(s Served) bool {
		responded := s.Freshness == apidiscoveryv2.DiscoveryFreshnessCurrent || len(s.Resources) > 0
		return s.Group == group && s.Version == version && responded
	})
}

// Find returns the aggregated API server for a group version, or nil if the group version is served locally.
// APIServices are always served locally, so that a broken APIService can be corrected.
func (a *APIs) Find(ctx context.Context, group, version string) (*webhook.Server, error) {
	if group == apiregv1.GroupName {
		return nil, nil
	}
	snap, err := a.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	s, err := store.Get[*apiregv1.APIService](snap, api.Key{Resource: resource, Name: version + "." + group})
	if err != nil || s.Spec.Service == nil {
		return nil, apierr.IgnoreNotFound(err)
	}
	return serverOf(s), nil
}

// Transport returns the HTTP transport for an API server.
func (a *APIs) Transport(s webhook.Server) (http.RoundTripper, error) {
	return a.cfg.Client.Transport(s)
}

func serverOf(s *apiregv1.APIService) *webhook.Server {
	to := webhook.Server{
		Service:  &webhook.Service{Namespace: s.Spec.Service.Namespace, Name: s.Spec.Service.Name},
		CABundle: s.Spec.CABundle, Insecure: s.Spec.InsecureSkipTLSVerify, Identify: true,
	}
	if s.Spec.Service.Port != nil {
		to.Service.Port = *s.Spec.Service.Port
	}
	return &to
}

// Run checks the API servers until ctx ends: at regular intervals, and after a change of an APIService.
func (a *APIs) Run(ctx context.Context) error {
	for {
		checked, wait, err := a.check(ctx)
		if err != nil && ctx.Err() == nil {
			a.cfg.Log.Warn("check aggregated API servers failed", "err", err)
		}
		if err := a.rest(ctx, checked, wait); err != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
	}
}

// rest blocks until an APIService changes after revision checked, or until wait has passed.
func (a *APIs) rest(ctx context.Context, checked uint64, wait time.Duration) error {
	short, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	w, err := a.cfg.Store.Watch(short, store.Filter{Resource: resource}, checked)
	if err != nil {
		<-short.Done()
		return ctx.Err()
	}
	defer w.Stop()
	_, _, _ = w.Next(short) // the next check reads the current state, whatever the result
	wake.Sleep(short, pause)
	return ctx.Err()
}

// state is the result of checking an API server. served is empty until the server has responded.
type state struct {
	service *apiregv1.APIService
	served  Served
	problem *problem
}

// check reads the discovery documents of all API servers. It returns the revision of the APIServices that
// it read, and the delay until the next check.
func (a *APIs) check(ctx context.Context) (revision uint64, wait time.Duration, err error) {
	snap, err := a.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return 0, soon, err
	}
	all, err := store.List[*apiregv1.APIService](snap, resource, "")
	if err != nil {
		return snap.Revision(), soon, err
	}
	var states []*state
	for _, s := range all {
		states = append(states, &state{service: s})
	}
	a.publish(states) // some APIServices may have been removed
	var group errgroup.Group
	group.SetLimit(parallel)
	var mu sync.Mutex // guards states
	for _, s := range states {
		if s.service.Spec.Service == nil {
			continue
		}
		group.Go(func() error {
			served, problem := a.ask(ctx, snap, s.service)
			mu.Lock()
			defer mu.Unlock()
			s.served = served
			s.problem = problem
			a.publish(states) // the other servers may need more time
			return nil
		})
	}
	_ = group.Wait() // the functions return no errors
	a.metrics.checked(states)
	wait = every
	for _, s := range states {
		if s.problem != nil {
			wait = soon
		}
		if a.cfg.Leader() {
			err = errors.Join(err, a.report(ctx, s))
		}
	}
	return snap.Revision(), wait, err
}
