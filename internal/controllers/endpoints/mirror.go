package endpoints

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// MirrorIdentity declares the controller that Mirror returns.
var MirrorIdentity = reconcile.NewIdentity("endpointslicemirroring").
	Allow("create update delete", "discovery.k8s.io", "endpointslices")

// mirroredBy is the label value of mirrored slices.
const mirroredBy = "endpointslicemirroring-controller.k8s.io"

// Mirror returns the controller that copies the manually written Endpoints of
// Services without a selector to EndpointSlices.
func Mirror(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name:   MirrorIdentity.Name,
		Inputs: []reconcile.Input{{Resource: "services"}, {Resource: objectsResource}, {Resource: resource, Keys: ofSlice(mirroredBy)}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			have, err := slicesOf(s, key, mirroredBy)
			if err != nil {
				return 0, err
			}
			of, err := store.Get[*corev1.Endpoints](s, api.Key{Resource: objectsResource, Namespace: key.Namespace, Name: key.Name})
			if err != nil && !errors.Is(err, apierr.ErrNotFound) {
				return 0, err
			}
			if of == nil || of.DeletionTimestamp != nil || !mirrors(s, of) {
				return 0, write(ctx, w, nil, corev1.SchemeGroupVersion.WithKind("Endpoints"), nil, actions{remove: have})
			}
			labels := map[string]string{}
			maps.Copy(labels, of.Labels)
			labels[discoveryv1.LabelServiceName] = of.Name
			labels[discoveryv1.LabelManagedBy] = mirroredBy
			return 0, write(ctx, w, of, corev1.SchemeGroupVersion.WithKind("Endpoints"), labels,
				distribute(copied(manualSubsets(of)), labels, have))
		},
	}
}

// mirrors reports whether an Endpoints object must be copied: its Service exists
// and has no selector, and the object does not opt out.
func mirrors(s *store.Snapshot, of *corev1.Endpoints) bool {
	if of.Labels[discoveryv1.LabelSkipMirror] == "true" || of.Annotations[leaderAnnotation] != "" {
		return false
	}
	svc, err := store.Get[*corev1.Service](s, api.Key{Resource: "services", Namespace: of.Namespace, Name: of.Name})
	return err == nil && len(svc.Spec.Selector) == 0
}

// manualSubsets returns a copy of the subsets, without the pods that remain from a removed selector. Nothing updates their addresses,
// which pass to the pods of other namespaces.
func manualSubsets(of *corev1.Endpoints) []corev1.EndpointSubset {
	subsets := of.DeepCopy().Subsets
	if of.Labels[objectManagedBy] != objectManager {
		return subsets
	}
	wasSelected := func(a corev1.EndpointAddress) bool { return a.TargetRef != nil && a.TargetRef.Kind == "Pod" }
	for i, s := range subsets {
		subsets[i].Addresses = slices.DeleteFunc(s.Addresses, wasSelected)
		subsets[i].NotReadyAddresses = slices.DeleteFunc(s.NotReadyAddresses, wasSelected)
	}
	return subsets
}

// copied returns the addresses of an Endpoints object, grouped for slices.
func copied(subsets []corev1.EndpointSubset) []group {
	var out []group
	for i := range subsets {
		ports := slicePorts(subsets[i].Ports)
		add := func(list []corev1.EndpointAddress, ready bool) {
			for j := range list {
				a := &list[j]
				family := api.FamilyOfText(a.IP)
				at := slices.IndexFunc(out, func(g group) bool { return g.family == family && samePorts(g.ports, ports) })
				if at < 0 {
					at = len(out)
					out = append(out, group{family: family, ports: ports})
				}
				e := discoveryv1.Endpoint{
					Addresses: []string{a.IP}, Conditions: discoveryv1.EndpointConditions{Ready: &ready},
					NodeName: a.NodeName, TargetRef: a.TargetRef,
				}
				if a.Hostname != "" {
					e.Hostname = &a.Hostname
				}
				out[at].endpoints = append(out[at].endpoints, e)
			}
		}
		add(subsets[i].Addresses, true)
		add(subsets[i].NotReadyAddresses, false)
	}
	for i := range out { // keep only the first endpoint of each address
		seen := map[string]bool{}
		out[i].endpoints = slices.DeleteFunc(out[i].endpoints, func(e discoveryv1.Endpoint) bool {
			id := identity(&e)
			twice := seen[id]
			seen[id] = true
			return twice
		})
	}
	return out
}

func slicePorts(ports []corev1.EndpointPort) []discoveryv1.EndpointPort {
	var out []discoveryv1.EndpointPort
	for _, p := range ports {
		out = append(out, discoveryv1.EndpointPort{Name: &p.Name, Port: &p.Port, Protocol: &p.Protocol, AppProtocol: p.AppProtocol})
	}
	return out
}
