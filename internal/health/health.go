// Package health serves wherry.v1.Status. It collects the facts for package problems, and shows each user what the user may read.
package health

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// askTimeout is how long a member may take to answer, and lostTimeout how long if it has not answered before.
	askTimeout  = 3 * time.Second
	lostTimeout = time.Second
	// leaderTimeout is how long an election may take.
	leaderTimeout = 5 * time.Second
	// maxProblems limits a response.
	maxProblems = 500
)

// Nodes is what the service needs of dispatch.Server.
type Nodes interface {
	Vitals() map[string]assignment.Vitals
	Nodes() []string
	History(ctx context.Context, nodes []string, r *wherryv1.GetHistoryRequest, visit func(string, *wherryv1.GetHistoryResponse))
}

// Server implements wherryv1.StatusServer.
type Server struct {
	wherryv1.UnimplementedStatusServer

	Store store.Store
	Nodes Nodes
	// Members returns the members' names, addresses and roles. Ask lets the member at an address describe itself.
	Members   func() []problems.Member
	Ask       func(ctx context.Context, address string) (*wherryv1.VersionResponse, error)
	Identify  func(context.Context) (api.User, error)
	Authorize func(u api.User, t api.Target, verb string) error
	Log       *slog.Logger

	mu      sync.Mutex // allows one search at a time
	members map[string]problems.Member
	last    search
}

// search is one result of problems.Find.
type search struct {
	*problems.Report
	began time.Time
	took  time.Duration
}

// Alerts returns the sender of alerts.
func (s *Server) Alerts() alerts.Sender {
	return alerts.Sender{Store: s.Store, Find: s.find, Dial: outbound.Dialer().DialContext, Log: s.Log}
}

// Run asks the members every minute until ctx ends, so that the beginning of their troubles is known.
func (s *Server) Run(ctx context.Context) error {
	for wake.Sleep(ctx, time.Minute) {
		s.mu.Lock()
		s.surveyLocked(ctx)
		s.mu.Unlock()
	}
	return nil
}

func (s *Server) surveyLocked(ctx context.Context) []problems.Member {
	list := s.Members()
	var asking sync.WaitGroup
	for i := range list {
		asking.Go(func() {
			m, timeout := &list[i], askTimeout
			old, known := s.members[m.Name]
			if known && !old.Answers {
				timeout = lostTimeout
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			v, err := s.Ask(ctx, m.Address)
			m.Answers, m.Version, m.Level, m.Unwritable, m.Slow = err == nil, v.GetVersion(), level.Level(v.GetLevel()),
				v.GetDiskUnwritable(), v.GetDiskSlow()
			m.AuthenticationInvalid = v.GetAuthenticationInvalid()
			if v.GetTime() != 0 {
				m.Skew = time.Until(time.Unix(v.GetTime(), 0))
			}
			if m.Since = old.Since; !known || m.Version+m.Unwritable != old.Version+old.Unwritable || (m.Slow == "") != (old.Slow == "") ||
				(m.Skew-old.Skew).Abs() >= assignment.MaxSkew || m.AuthenticationInvalid != old.AuthenticationInvalid {
				m.Since = time.Now()
			}
		})
	}
	asking.Wait()
	s.members = map[string]problems.Member{}
	for _, m := range list {
		s.members[m.Name] = m
	}
	return list
}

// find returns the current problems. Callers that arrive during a search share the next search.
func (s *Server) find(ctx context.Context) (*problems.Report, time.Duration, error) {
	arrived := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.began.After(arrived) || ctx.Err() != nil {
		return s.last.Report, s.last.took, ctx.Err()
	}
	ctx, began := context.WithoutCancel(ctx), time.Now() // a caller that leaves must not make members look lost
	within, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	snap, err := s.Store.Snapshot(within, store.At{Level: store.Linearizable})
	facts := problems.Facts{NoLeader: err != nil, Members: s.surveyLocked(ctx), Nodes: s.Nodes.Vitals()}
	if err != nil {
		if snap, err = s.Store.Snapshot(ctx, store.At{Level: store.Any}); err != nil {
			return nil, 0, err
		}
	}
	state, _, err := record.Read[alerts.State](snap, alerts.Key)
	if err != nil {
		return nil, 0, err
	}
	facts.Receivers = state.Failures
	now := time.Now()
	var r *problems.Report
	// The alerts search on the leader, where a panic about one odd object would restart all controllers again and again.
	if err := guard.Call(s.Log, func() error { r = problems.Find(snap, facts, now); return nil }); err != nil {
		return nil, 0, err
	}
	r.Continue(s.last.Report, now)
	s.last = search{r, began, time.Since(now)}
	return r, s.last.took, nil
}

// rights returns what the caller may read.
func (s *Server) rights(ctx context.Context) (problems.MayRead, error) {
	u, err := s.Identify(ctx)
	lists := map[api.Key]bool{}
	return func(key api.Key) bool {
		t, all := api.Target{Namespace: key.Namespace}, api.Key{Resource: key.Resource, Namespace: key.Namespace}
		t.Resource, t.Group, _ = strings.Cut(key.Resource, ".")
		if _, known := lists[all]; !known {
			lists[all] = s.Authorize(u, t, "list") == nil
		}
		t.Name = key.Name
		return lists[all] || key.Name != "" && s.Authorize(u, t, "get") == nil
	}, err
}

// GetStatus implements wherryv1.StatusServer.
func (s *Server) GetStatus(ctx context.Context, request *wherryv1.GetStatusRequest) (*wherryv1.GetStatusResponse, error) {
	may, err := s.rights(ctx)
	if err != nil {
		return nil, err
	}
	r, _, err := s.find(ctx)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.GetStatusResponse{HasLeader: !r.NoLeader, Nodes: &wherryv1.Count{}, Pods: &wherryv1.Count{},
		Claims: &wherryv1.Count{}}
	for _, p := range r.Problems(may, request.GetNamespace()) {
		if len(resp.Problems) < maxProblems {
			resp.Problems = append(resp.Problems, p.Problem)
		}
		if !p.Silenced {
			resp.ProblemCount++
		}
	}
	if may(api.Key{Resource: problems.Members}) {
		for _, m := range r.Members {
			resp.Members = append(resp.Members, &wherryv1.MemberState{Name: m.Name, Address: m.Address, Leader: m.Leader &&
				!r.NoLeader, Answers: m.Answers})
		}
		resp.LastBackup = formatTime(r.LastBackup)
	}
	shown := func(key api.Key) bool {
		return (request.GetNamespace() == "" || key.Namespace == "" || key.Namespace == request.GetNamespace()) && may(key)
	}
	sums := map[string]*wherryv1.Count{"nodes": resp.Nodes, "pods": resp.Pods, "persistentvolumeclaims": resp.Claims}
	for key, c := range r.Counts {
		if sum := sums[key.Resource]; shown(key) {
			sum.Ready, sum.Total = sum.GetReady()+c.GetReady(), sum.GetTotal()+c.GetTotal()
		}
	}
	for _, c := range r.Certificates {
		if len(resp.Certificates) < maxProblems && shown(api.Key{Resource: view.Ingresses, Namespace: c.GetIngress().GetNamespace()}) {
			resp.Certificates = append(resp.Certificates, c)
		}
	}
	resp.Namespaces, err = s.namespaces(ctx, may, request.GetNamespace())
	return resp, err
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// namespaces returns the namespaces whose pods the user may list. It refuses a namespace that would only seem to have no problems.
func (s *Server) namespaces(ctx context.Context, may problems.MayRead, only string) (names []string, err error) {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	_, exists := snap.Get(api.Key{Resource: "namespaces", Name: only})
	switch allowed := may(api.Key{Resource: "pods", Namespace: only}); {
	case allowed && (exists || only == ""):
		return []string{only}, nil
	case allowed:
		return nil, apierr.NotFound("namespaces", only)
	case only != "":
		return nil, apierr.Forbidden("namespaces", only, errors.New("you may not list its pods"))
	}
	for r := range snap.Scan("namespaces", "", api.Key{}) {
		if may(api.Key{Resource: "pods", Namespace: r.Name}) {
			names = append(names, r.Name)
		}
	}
	return names, nil
}

// readable returns the caller's rights and a snapshot, if the caller may read an object. The zero key needs no right.
func (s *Server) readable(ctx context.Context, key api.Key) (problems.MayRead, *store.Snapshot, error) {
	may, err := s.rights(ctx)
	if err != nil {
		return nil, nil, err
	}
	if key != (api.Key{}) && !may(key) {
		return nil, nil, apierr.Forbidden(key.Resource, key.Name, errors.New("you may not read it"))
	}
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Any})
	return may, snap, err
}

// Explain implements wherryv1.StatusServer.
func (s *Server) Explain(ctx context.Context, request *wherryv1.ExplainRequest) (*wherryv1.ExplainResponse, error) {
	key := api.Key{Resource: request.GetResource(), Namespace: request.GetNamespace(), Name: request.GetName()}
	r, _, err := s.find(ctx)
	if err != nil {
		return nil, err
	}
	may, snap, err := s.readable(ctx, key)
	if err != nil {
		return nil, err
	}
	_, exists := snap.Raw().Get(key)
	if key.Resource == problems.Members {
		exists = key.Name == "" || slices.ContainsFunc(r.Members, func(m problems.Member) bool { return m.Name == key.Name })
	} else if _, served := snap.Codec().Kinds().ByKey(key.Resource); !served {
		exists = false
	}
	if !exists {
		return nil, apierr.NotFound(key.Resource, key.Name)
	}
	return &wherryv1.ExplainResponse{Chains: r.Explain(may, key)}, nil
}

// TestAlerts implements wherryv1.StatusServer.
func (s *Server) TestAlerts(ctx context.Context, _ *wherryv1.TestAlertsRequest) (*wherryv1.TestAlertsResponse, error) {
	u, err := s.Identify(ctx)
	if err == nil {
		err = s.Authorize(u, api.Target{Resource: "secrets", Namespace: metav1.NamespaceSystem}, "create")
	}
	if err != nil {
		return nil, err
	}
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	return &wherryv1.TestAlertsResponse{Results: s.Alerts().Test(ctx, snap)}, nil
}
