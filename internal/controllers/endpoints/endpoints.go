// Package endpoints maintains the EndpointSlices and Endpoints of Services. For
// a Service with a selector, it writes EndpointSlices with the addresses, ports
// and conditions of the pods, and derives the older Endpoints object from them.
// For a Service without a selector, it copies the manually written Endpoints
// object to EndpointSlices, because nodes read only slices.
//
// https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/
package endpoints

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("endpointslice").
	Allow("create update delete", "discovery.k8s.io", "endpointslices").
	Events("endpoint-slice-controller")

const (
	resource = "endpointslices.discovery.k8s.io"
	// managedBy is the label value of the slices that this controller manages.
	managedBy = "endpointslice-controller.k8s.io"
	workers   = 4
)

type controller struct {
	w      reconcile.Writer
	events reconcile.Recorder
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{w, events}
	return reconcile.Controller{
		Name: Identity.Name, Workers: workers, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{
			{Resource: "services"}, {Resource: "pods", Keys: ofPod}, {Resource: "nodes", Keys: ofNode},
			{Resource: resource, Keys: ofSlice(managedBy)},
		},
	}
}

// ofPod returns the Services that select a pod or did so before its change.
func ofPod(e store.Event, s *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.Scan("services", e.Key().Namespace, api.Key{}) {
		svc, err := store.Decode[*corev1.Service](s, r)
		if err != nil || len(svc.Spec.Selector) == 0 {
			continue
		}
		sel := labels.SelectorFromSet(svc.Spec.Selector)
		selects := func(pod *api.Record) bool { return pod != nil && sel.Matches(labels.Set(pod.Index.Labels)) }
		if selects(e.New) || selects(e.Old) {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

// ofNode returns the Services with pods on a node whose zone has changed, and the Services that depend on its capacity.
func ofNode(e store.Event, s *store.Snapshot) []reconcile.Key {
	keys := ofCapacity(e, s)
	if e.Old == nil || e.New == nil || e.Old.Index.Labels[corev1.LabelTopologyZone] == e.New.Index.Labels[corev1.LabelTopologyZone] {
		return keys
	}
	for pod := range s.ByField("pods", "spec.nodeName", e.New.Name) {
		keys = append(keys, ofPod(store.Event{New: pod}, s)...)
	}
	return keys
}

// ofSlice returns the Service of a changed slice if the given manager manages
// the slice.
func ofSlice(manager string) func(store.Event, *store.Snapshot) []reconcile.Key {
	return func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		var keys []reconcile.Key
		for _, r := range []*api.Record{e.Old, e.New} {
			if r == nil || r.Index.Labels[discoveryv1.LabelManagedBy] != manager {
				continue
			}
			if k := (reconcile.Key{Namespace: r.Namespace, Name: r.Index.Labels[discoveryv1.LabelServiceName]}); len(keys) == 0 ||
				keys[0] != k {
				keys = append(keys, k)
			}
		}
		return keys
	}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	have, err := slicesOf(s, key, managedBy)
	if err != nil {
		return 0, err
	}
	kind := corev1.SchemeGroupVersion.WithKind("Service")
	svc, err := store.Get[*corev1.Service](s, api.Key{Resource: "services", Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) { // the next Service of this name would inherit the addresses in orphaned slices
		return 0, write(ctx, c.w, nil, kind, nil, actions{remove: have})
	} else if err != nil {
		return 0, err
	}
	var pods []*corev1.Pod
	if len(svc.Spec.Selector) > 0 && svc.Spec.Type != corev1.ServiceTypeExternalName {
		if pods, err = podsOf(s, svc); err != nil {
			return 0, err
		}
	} else if len(have) == 0 {
		return 0, nil
	}
	groups := grouped(svc, pods, zones(s, pods))
	if balanced(svc) {
		cpu, err := cpuByZone(s)
		if err != nil {
			return 0, err
		}
		for _, g := range groups {
			balance(g.endpoints, cpu)
		}
	}
	p := plan(svc, groups, have)
	if p.omitted > 0 {
		c.events.Event(svc, corev1.EventTypeWarning, "TooManyPorts", "Some pods get no traffic: the Service is too large for pods with "+
			"so many different port numbers; give each named port the same number in all pods")
	}
	// The garbage collector may be deleting the slices. The remaining slices still follow the pods, because a finalizer can hold the
	// Service until their addresses belong to other namespaces.
	if svc.DeletionTimestamp != nil {
		p.create = nil
	}
	p.annotate(triggerTime(svc, pods, have))
	return 0, write(ctx, c.w, svc, kind, labelsOf(svc), p)
}

// slicesOf returns the slices of a Service that one manager manages.
func slicesOf(s *store.Snapshot, service reconcile.Key, manager string) ([]*discoveryv1.EndpointSlice, error) {
	var out []*discoveryv1.EndpointSlice
	for r := range s.EndpointSlices(service.Namespace, service.Name) {
		if r.Index.Labels[discoveryv1.LabelManagedBy] != manager {
			continue
		}
		slice, err := store.Decode[*discoveryv1.EndpointSlice](s, r)
		if err != nil {
			return nil, err
		}
		out = append(out, slice)
	}
	return out, nil
}

// podsOf returns the pods that a Service selects.
func podsOf(s *store.Snapshot, svc *corev1.Service) ([]*corev1.Pod, error) {
	sel := labels.SelectorFromSet(svc.Spec.Selector)
	var out []*corev1.Pod
	for r := range s.Scan("pods", svc.Namespace, api.Key{}) {
		if !sel.Matches(labels.Set(r.Index.Labels)) {
			continue
		}
		p, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			return nil, err
		}
		out = append(out, p)
	}
	return out, nil
}

// zones returns the zones of the pods' nodes, by node name.
func zones(s *store.Snapshot, pods []*corev1.Pod) map[string]string {
	out := map[string]string{}
	for _, p := range pods {
		if r, ok := s.Get(api.Key{Resource: "nodes", Name: p.Spec.NodeName}); ok {
			out[p.Spec.NodeName] = r.Index.Labels[corev1.LabelTopologyZone]
		}
	}
	return out
}

// write executes a plan for the slices owned by of, which is an object of the
// given kind with the Service's name. It creates new slices first, so that no
// endpoint is missing in between.
func write(
	ctx context.Context, w reconcile.Writer, of api.Object, kind schema.GroupVersionKind, labels map[string]string, p actions,
) error {
	var failed error
	for _, s := range p.create {
		s.ObjectMeta = metav1.ObjectMeta{
			Namespace: of.GetNamespace(), GenerateName: of.GetName() + "-", Labels: maps.Clone(labels), Annotations: s.Annotations,
			OwnerReferences: []metav1.OwnerReference{owner.Ref(of, kind)},
		}
		_, err := w.Create(ctx, s)
		failed = errors.Join(failed, err)
	}
	for _, s := range p.update {
		_, err := w.Update(ctx, s)
		if isRefusal(err) { // the slice would keep its old addresses
			p.remove = append(p.remove, s)
		}
		failed = errors.Join(failed, err)
	}
	for _, s := range p.remove {
		key := api.Key{Resource: resource, Namespace: s.Namespace, Name: s.Name}
		err := w.Delete(ctx, key, metav1.DeleteOptions{
			Preconditions: metav1.NewUIDPreconditions(string(s.UID)),
			// This ends a foreground deletion, in which a tenant's dependent would hold the slice with its old addresses.
			PropagationPolicy: new(metav1.DeletePropagationBackground),
		})
		if !errors.Is(err, apierr.ErrNotFound) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// isRefusal reports whether a retry would fail too. A tenant can provoke that through the labels of a Service, which a webhook or
// a policy may deny on a slice with any of these errors.
func isRefusal(err error) bool {
	kinds := []error{apierr.ErrTooLarge, apierr.ErrForbidden, apierr.ErrUnauthorized, apierr.ErrInvalid, apierr.ErrBadRequest}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// labelsOf returns the labels for a Service's slices: the Service's labels plus
// the identifying labels.
func labelsOf(svc *corev1.Service) map[string]string {
	out := map[string]string{}
	maps.Copy(out, svc.Labels)
	delete(out, corev1.IsHeadlessService)
	out[discoveryv1.LabelServiceName] = svc.Name
	out[discoveryv1.LabelManagedBy] = managedBy
	if svc.Spec.ClusterIP == corev1.ClusterIPNone {
		out[corev1.IsHeadlessService] = ""
	}
	return out
}

func sameEndpoints(a, b []discoveryv1.Endpoint) bool { return equality.Semantic.DeepEqual(a, b) }
