// Package loadbalancer assigns addresses to Services of type LoadBalancer: the nodes' addresses or, if the cluster
// setting load-balancer-addresses is set, a dedicated address from that pool.
package loadbalancer

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("service").
	Allow("update", "", "services services/status").
	Allow("create", "", "configmaps").
	Allow("update", "", "configmaps", gateways.ReservationsKey.Name).
	Events("service-controller")

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
	// reported holds each service's problems that an Event has already reported.
	reported map[api.Key]string
}

// New returns the controller. Services compete for ports, so they are all planned together, with a single key.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{w, events, map[api.Key]string{}}
	when := func(concerns func(e store.Event, s *store.Snapshot) bool) func(store.Event, *store.Snapshot) []reconcile.Key {
		return func(e store.Event, s *store.Snapshot) []reconcile.Key {
			if concerns(e, s) {
				return []reconcile.Key{{}}
			}
			return nil
		}
	}
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{
			{Resource: "services", Keys: when(serviceChanged)},
			{Resource: "nodes", Keys: when(nodeChanged)},
			{Resource: "endpointslices.discovery.k8s.io", Keys: when(sliceChanged)},
			{Resource: "configmaps", Keys: when(configChanged)},
			{Resource: gateways.Gateways, Keys: when(func(store.Event, *store.Snapshot) bool { return true })},
		},
	}
}

func configChanged(e store.Event, _ *store.Snapshot) bool {
	return e.Key() == settings.Key || e.Key() == gateways.ReservationsKey
}

// serviceChanged reports whether the service is relevant, or was before its change.
func serviceChanged(e store.Event, s *store.Snapshot) bool {
	return slices.ContainsFunc([]*api.Record{e.Old, e.New}, func(r *api.Record) bool {
		if r == nil {
			return false
		}
		svc, err := store.Decode[*corev1.Service](s, r)
		return err == nil && relevant(svc)
	})
}

// relevant reports whether a service has ports on nodes, or the finalizer or a condition of this controller.
func relevant(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeLoadBalancer || s.Spec.Type == corev1.ServiceTypeNodePort ||
		slices.Contains(s.Finalizers, finalizer) ||
		meta.FindStatusCondition(s.Status.Conditions, messages.PortsHeldCondition) != nil ||
		meta.FindStatusCondition(s.Status.Conditions, messages.NoAddressCondition) != nil
}

func nodeChanged(e store.Event, s *store.Snapshot) bool {
	of := func(r *api.Record) []*corev1.Node {
		if r == nil {
			return nil
		}
		n, err := store.Decode[*corev1.Node](s, r)
		if err != nil {
			return nil
		}
		return []*corev1.Node{n}
	}
	before := of(e.Old)
	after := of(e.New)
	return !reflect.DeepEqual(usable(before), usable(after)) || !maps.Equal(ownersOf(before), ownersOf(after))
}

// sliceChanged reports whether a slice belongs to a service that is reachable only at the nodes of its
// endpoints.
func sliceChanged(e store.Event, s *store.Snapshot) bool {
	r := e.New
	if r == nil {
		r = e.Old
	}
	svc, ok := s.Lookup(api.Key{Resource: "services", Namespace: r.Namespace,
		Name: r.Index.Labels[discoveryv1.LabelServiceName]}).(*corev1.Service)
	return ok && managed(svc) && svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	services, err := store.List[*corev1.Service](s, "services", "")
	if err != nil {
		return 0, err
	}
	services = slices.DeleteFunc(services, func(svc *corev1.Service) bool { return !relevant(svc) })
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return 0, err
	}
	reserved, err := readReservations(s)
	if err != nil {
		return 0, err
	}
	var results map[api.Key]result
	set := settings.Read(s)
	switch {
	case set.LoadBalancer == settings.LoadBalancerNone:
		results = planNone(services, nodes)
	case set.LoadBalancerAddresses != "":
		now := time.Now().UTC().Truncate(time.Second)
		results = planOwn(services, nodes, set.LoadBalancerAddresses, reserved, now, namedByGateways(s)...)
		awaitAddresses(services, results)
	default:
		results = planNodes(services, usable(nodes), func(svc *corev1.Service, node string) bool { return serves(s, svc, node) }, reserved)
		awaitPorts(services, results)
	}
	maps.DeleteFunc(c.reported, func(key api.Key, _ string) bool { _, ok := results[key]; return !ok })
	unrecorded := c.record(ctx, s, reserved) // a Gateway's address is recorded before it is served
	if errors.Is(unrecorded, apierr.ErrConflict) {
		return 0, unrecorded
	}
	failed := unrecorded
	var retry time.Duration
	for _, svc := range services {
		svc, err = c.finalize(ctx, svc, set.LoadBalancer != settings.LoadBalancerNone)
		failed = errors.Join(failed, apierr.IgnoreNotFound(err))
		if r, ok := results[keyOf(svc)]; ok {
			if unrecorded != nil && isGateway(svc) {
				r = withhold(svc, r, unrecorded)
			}
			sooner := retry == 0 || r.retry < retry
			if r.retry > 0 && sooner {
				retry = r.retry
			}
			failed = errors.Join(failed, apierr.IgnoreNotFound(c.update(ctx, svc, r)))
		} else {
			failed = errors.Join(failed, apierr.IgnoreNotFound(c.release(ctx, svc)))
		}
	}
	return retry, failed
}

// update writes a service's addresses and ports, and reports its problems if they are new.
func (c *controller) update(ctx context.Context, svc *corev1.Service, r result) error {
	var ingress []corev1.LoadBalancerIngress
	for _, a := range r.addresses {
		ingress = append(ingress, corev1.LoadBalancerIngress{IP: a, IPMode: ptr.To(corev1.LoadBalancerIPModeVIP), Ports: portsOf(svc)})
	}
	same := func(a, b corev1.LoadBalancerIngress) bool { return a.IP == b.IP && slices.Equal(a.Ports, b.Ports) }
	status := svc.Status.DeepCopy()
	moved := !slices.EqualFunc(svc.Status.LoadBalancer.Ingress, ingress, same)
	held := hold(status, r.held)
	explained := explain(status, r)
	assigned := setAddressCondition(svc, status, r)
	conditionsChanged := held || explained || assigned
	if conditionsChanged || moved {
		next := svc.DeepCopy()
		next.Status.LoadBalancer.Ingress = ingress
		next.Status.Conditions = status.Conditions
		_, err := c.write.UpdateStatus(ctx, next)
		if errors.Is(err, apierr.ErrTooLarge) { // the old status would hold addresses and ports that the plan gives to others
			next = svc.DeepCopy()
			next.Status = corev1.ServiceStatus{}
			_, err = c.write.UpdateStatus(ctx, next)
			moved = false
			r = result{problems: []string{"the Service is too large for its status: remove labels, annotations or ports"}}
		}
		if err != nil {
			return err
		}
	}
	if moved {
		if len(svc.Status.LoadBalancer.Ingress) == 0 {
			c.events.Event(svc, corev1.EventTypeNormal, "EnsuredLoadBalancer", "Ensured load balancer")
		} else if len(r.addresses) > 0 {
			c.events.Event(svc, corev1.EventTypeNormal, "UpdatedLoadBalancer", "Updated load balancer with new hosts")
		}
	}
	problems := strings.Join(r.problems, "; ")
	if problems != "" && problems != c.reported[keyOf(svc)] {
		reason := "SyncLoadBalancerFailed"
		if !slices.ContainsFunc(svc.Spec.IPFamilies, func(f corev1.IPFamily) bool { return !hasFamily(r.addresses, f) }) {
			reason = "NodesLeftOut"
		}
		c.events.Event(svc, corev1.EventTypeWarning, reason, problems)
	}
	c.reported[keyOf(svc)] = problems
	return nil
}

// serves reports whether a node has ready endpoints of a service.
func serves(s *store.Snapshot, svc *corev1.Service, node string) bool {
	for r := range s.EndpointSlices(svc.Namespace, svc.Name) {
		slice, err := store.Decode[*discoveryv1.EndpointSlice](s, r)
		if err == nil && slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
			return ptr.Deref(e.NodeName, "") == node && ptr.Deref(e.Conditions.Ready, true)
		}) {
			return true
		}
	}
	return false
}
