package ingress

import (
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// inputs selects the changes that concern the controller.
type inputs struct {
	mu      sync.Mutex
	reads   view.Reads // of the last compilation
	ignored uint64     // the newest revision that was ignored because of reads
}

func (in *inputs) list() (out []reconcile.Input) {
	own := slices.Concat(removable(), userRoleKeys(), []api.Key{namespaceKey, settings.Key})
	custom := gateways.Resources()
	keys := func(e store.Event, s *store.Snapshot) []reconcile.Key {
		if slices.Contains(own, e.Key()) || concerns(e, s) || in.affected(e, s) {
			return []reconcile.Key{{}}
		}
		if slices.Contains(custom, e.Key().Resource) { // a status has changed, perhaps by another writer
			return []reconcile.Key{recheckKey}
		}
		return nil
	}
	// EndpointSlices change often, and only the routes depend on them.
	resources := append([]string{view.Ingresses, view.Classes, view.Policies, "nodes", definitions}, custom...)
	for _, key := range own { // they include a Service, a Secret and a ConfigMap
		resources = append(resources, key.Resource)
	}
	slices.Sort(resources)
	for _, resource := range slices.Compact(resources) {
		out = append(out, reconcile.Input{Resource: resource, Keys: keys})
	}
	return out
}

func (in *inputs) affected(e store.Event, s *store.Snapshot) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	affected := in.reads.Affected(s.Codec(), e.Old, e.New)
	if !affected {
		in.ignored = max(in.ignored, e.Revision)
	}
	return affected
}

// follow adopts the reads of the compilation at a revision. It reports whether a later change of one of them may have been ignored.
func (in *inputs) follow(reads view.Reads, revision uint64) (missed bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	missed = in.ignored > revision && !maps.Equal(in.reads, reads)
	in.reads = reads
	return missed
}

// concerns reports whether a change of an object matters although the routes stay the same.
func concerns(e store.Event, s *store.Snapshot) bool {
	switch key := e.Key(); key.Resource {
	case "namespaces": // this namespace always exists, so every new leader reconciles once
		return key.Name == metav1.NamespaceDefault && e.Old == nil
	case "nodes":
		_, running := s.Get(daemonSetKey)
		return running && decode[corev1.Node](s, e.Old).Status.NodeInfo.KubeletVersion !=
			decode[corev1.Node](s, e.New).Status.NodeInfo.KubeletVersion
	case definitions:
		return strings.HasSuffix(key.Name, "."+gatewayv1.GroupName)
	case view.Policies:
		return strings.HasSuffix(key.Name, projects.IngressPolicySuffix)
	case gateways.Classes:
		return e.Old == nil || e.New == nil
	case "services":
		if strings.HasPrefix(key.Name, servicePrefix) {
			return true
		}
		own, exists := s.Lookup(serviceKey).(*corev1.Service)
		return exists && slices.ContainsFunc([]*api.Record{e.Old, e.New}, func(r *api.Record) bool {
			other := decode[corev1.Service](s, r)
			return blockedPort(own, other) != 0 || blockedPort(other, own) != 0
		})
	case view.Ingresses: // other changes of the status are not answered: two controllers of one Ingress would write without end
		return len(decode[networkingv1.Ingress](s, e.Old).Status.LoadBalancer.Ingress) > 0 &&
			len(decode[networkingv1.Ingress](s, e.New).Status.LoadBalancer.Ingress) == 0
	}
	return false
}

// decode returns the object of a record, or an empty object if the record is nil or cannot be decoded.
func decode[T any, P interface {
	*T
	api.Object
}](s *store.Snapshot, r *api.Record) P {
	if r != nil {
		if obj, err := store.Decode[P](s, r); err == nil {
			return obj
		}
	}
	return new(T)
}
