package aggregation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// checker is the identity for discovery requests, as in Kubernetes.
var checker = api.User{Name: "system:kube-aggregator", Groups: []string{"system:masters"}}

// problem explains why a group version is unavailable.
type problem struct{ reason, message string }

// ask reads a server's discovery document.
func (a *APIs) ask(ctx context.Context, snap *store.Snapshot, s *apiregv1.APIService) (Served, *problem) {
	spec := s.Spec
	ref := spec.Service
	if _, err := store.Get[*corev1.Service](snap, api.Key{Resource: "services", Namespace: ref.Namespace, Name: ref.Name}); err != nil {
		return Served{}, &problem{"ServiceNotFound", fmt.Sprintf("service/%s in %q is not present", ref.Name, ref.Namespace)}
	}
	list, err := a.list(ctx, s)
	if apierr.KindOf(err) == apierr.ErrUnavailable {
		return Served{}, &problem{"MissingEndpoints", fmt.Sprintf("endpoints for service/%s in %q have no addresses: %v",
			ref.Name, ref.Namespace, err)}
	}
	if err != nil {
		return Served{}, &problem{"FailedDiscoveryCheck", fmt.Sprintf("failing or missing response from %v", err)}
	}
	return Served{APIVersionDiscovery: versionOf(schema.GroupVersion{Group: spec.Group, Version: spec.Version}, list)}, nil
}

// list gets the resources of a group version from its server.
func (a *APIs) list(ctx context.Context, s *apiregv1.APIService) (*metav1.APIResourceList, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	to := serverOf(s)
	to.Service.Path = "/apis/" + s.Spec.Group + "/" + s.Spec.Version
	at, err := to.Address()
	if err != nil {
		return nil, err
	}
	code, body, err := a.send(ctx, http.MethodGet, *to, checker)
	if err != nil {
		return nil, err
	}
	if !succeeded(code) {
		return nil, fmt.Errorf("%s: bad status from %[1]s: %d", at, code)
	}
	list := &metav1.APIResourceList{}
	if err := json.Unmarshal(body, list); err != nil {
		return nil, fmt.Errorf("%s: %w", at, err)
	}
	return list, nil
}

// versionOf converts a list of resources to the aggregated format of discovery.
func versionOf(gv schema.GroupVersion, list *metav1.APIResourceList) apidiscoveryv2.APIVersionDiscovery {
	out := apidiscoveryv2.APIVersionDiscovery{Version: gv.Version, Freshness: apidiscoveryv2.DiscoveryFreshnessCurrent}
	kindOf := func(r metav1.APIResource) *metav1.GroupVersionKind {
		kind := metav1.GroupVersionKind{Group: r.Group, Version: r.Version, Kind: r.Kind}
		if r.Version == "" {
			kind.Group = gv.Group
			kind.Version = gv.Version
		}
		return &kind
	}
	list.APIResources = slices.DeleteFunc(list.APIResources, func(r metav1.APIResource) bool { // clients put the names into URLs
		return slices.ContainsFunc(strings.Split(r.Name, "/"), func(part string) bool { return !pathSegment(part) })
	})
	at := map[string]int{}
	for _, r := range list.APIResources {
		if strings.Contains(r.Name, "/") {
			continue
		}
		scope := apidiscoveryv2.ScopeCluster
		if r.Namespaced {
			scope = apidiscoveryv2.ScopeNamespace
		}
		at[r.Name] = len(out.Resources)
		out.Resources = append(out.Resources, apidiscoveryv2.APIResourceDiscovery{
			Resource: r.Name, ResponseKind: kindOf(r), Scope: scope, SingularResource: r.SingularName, Verbs: r.Verbs,
			ShortNames: r.ShortNames, Categories: r.Categories,
		})
	}
	for _, r := range list.APIResources {
		name, sub, _ := strings.Cut(r.Name, "/")
		i, ok := at[name]
		if sub == "" || !ok {
			continue
		}
		out.Resources[i].Subresources = append(out.Resources[i].Subresources, apidiscoveryv2.APISubresourceDiscovery{
			Subresource: sub, ResponseKind: kindOf(r), Verbs: r.Verbs,
		})
	}
	return out
}

// pathSegment reports whether a name from an API server is safe as one segment of a URL's path.
func pathSegment(name string) bool {
	return name != "" && len(content.IsPathSegmentName(name)) == 0 && !strings.ContainsFunc(name, unicode.IsControl)
}

// publish stores the results of a check. While a server's check is pending, its last known resources remain. If
// the check fails, they are marked as stale.
func (a *APIs) publish(states []*state) {
	var last []Served
	if p := a.served.Load(); p != nil {
		last = *p
	}
	var next []Served
	for _, s := range states {
		spec := s.service.Spec
		if spec.Service == nil {
			continue
		}
		served := s.served
		if served.Version == "" {
			served.Version = spec.Version
			served.Freshness = apidiscoveryv2.DiscoveryFreshnessStale
			if i := slices.IndexFunc(last, func(l Served) bool { return l.Group == spec.Group && l.Version == spec.Version }); i >= 0 {
				served = last[i]
			}
			if s.problem != nil {
				served.Freshness = apidiscoveryv2.DiscoveryFreshnessStale
			}
		}
		served.Group = spec.Group
		served.GroupPriority = spec.GroupPriorityMinimum
		served.VersionPriority = spec.VersionPriority
		next = append(next, served)
	}
	if !reflect.DeepEqual(last, next) {
		a.served.Store(&next)
	}
}

// report stores the condition Available of an APIService if it has changed.
func (a *APIs) report(ctx context.Context, s *state) error {
	now := apiregv1.APIServiceCondition{Type: apiregv1.Available, Status: apiregv1.ConditionTrue, Reason: "Passed",
		Message: "all checks passed"}
	switch {
	case s.service.Spec.Service == nil:
		now.Reason = "Local"
		now.Message = "Local APIServices are always available"
	case s.problem != nil:
		now.Status = apiregv1.ConditionFalse
		now.Reason = s.problem.reason
		now.Message = s.problem.message
	}
	next := s.service.DeepCopy()
	conditions := next.Status.Conditions
	i := slices.IndexFunc(conditions, func(c apiregv1.APIServiceCondition) bool { return c.Type == apiregv1.Available })
	if i < 0 {
		conditions = append(conditions, apiregv1.APIServiceCondition{})
		i = len(conditions) - 1
	}
	last := conditions[i]
	now.LastTransitionTime = last.LastTransitionTime
	if now.Status != last.Status {
		now.LastTransitionTime = metav1.Time{Time: time.Now().Truncate(time.Second)}
	}
	if now == last {
		return nil
	}
	conditions[i] = now
	next.Status.Conditions = conditions
	_, err := a.cfg.Report(ctx, next)
	if errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrConflict) {
		return nil // the next check sees the change
	}
	return err
}
