// Package apiendpoints maintains the endpoints of the service
// default/kubernetes: the control plane members that respond.
package apiendpoints

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("apiendpoints").
	Allow("create update", "discovery.k8s.io", "endpointslices").
	Allow("create update", "", "endpoints")

// every is the interval at which the members are checked.
const every = 5 * time.Second

const service = "kubernetes"

// New returns the controller. members returns the HTTPS addresses of the
// members that currently respond.
func New(w reconcile.Writer, members func(ctx context.Context) []netip.AddrPort) reconcile.Controller {
	return reconcile.Controller{
		Name: Identity.Name,
		Inputs: []reconcile.Input{{Resource: "services", Keys: own}, {Resource: "endpoints", Keys: own},
			{Resource: "endpointslices.discovery.k8s.io", Keys: own}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			svc, err := store.Get[*corev1.Service](s, api.Key{Resource: "services", Namespace: key.Namespace, Name: key.Name})
			if err != nil {
				return 0, apierr.IgnoreNotFound(err)
			}
			asked, cancel := context.WithTimeout(ctx, every)
			list := members(asked)
			cancel()
			if len(list) == 0 {
				return every, nil // this member always responds, so an empty list means that the check failed
			}
			list = slices.SortedFunc(slices.Values(list), netip.AddrPort.Compare)
			family := api.FamilyOfText(svc.Spec.ClusterIP)
			list = slices.DeleteFunc(list, func(a netip.AddrPort) bool { return api.FamilyOf(a.Addr()) != family })
			if len(list) == 0 {
				return every, fmt.Errorf("no member has an %s address: set advertise-address", family)
			}
			return every, errors.Join(writeSlice(ctx, w, s, slice(list)), writeObject(ctx, w, s, object(list)))
		},
	}
}

// own maps changes of objects named default/kubernetes to that key.
func own(e store.Event, _ *store.Snapshot) []reconcile.Key {
	if k := e.Key(); k.Namespace != metav1.NamespaceDefault || k.Name != service {
		return nil
	}
	return []reconcile.Key{{Namespace: metav1.NamespaceDefault, Name: service}}
}

// object returns the Endpoints object for the members. It must not be mirrored,
// because this controller also writes its EndpointSlice.
func object(list []netip.AddrPort) *corev1.Endpoints {
	out := &corev1.Endpoints{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: service,
			Labels: map[string]string{discoveryv1.LabelSkipMirror: "true"}},
		Subsets: []corev1.EndpointSubset{
			{Ports: []corev1.EndpointPort{{Name: "https", Protocol: corev1.ProtocolTCP, Port: int32(list[0].Port())}}},
		},
	}
	for _, a := range list {
		out.Subsets[0].Addresses = append(out.Subsets[0].Addresses, corev1.EndpointAddress{IP: a.Addr().String()})
	}
	return out
}

func writeObject(ctx context.Context, w reconcile.Writer, s *store.Snapshot, want *corev1.Endpoints) error {
	old, err := store.Get[*corev1.Endpoints](s, api.Key{Resource: "endpoints", Namespace: want.Namespace, Name: want.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		_, err = w.Create(ctx, want)
		return err
	}
	if err != nil {
		return err
	}
	if equality.Semantic.DeepEqual(old.Subsets, want.Subsets) && equality.Semantic.DeepEqual(old.Labels, want.Labels) {
		return nil
	}
	next := old.DeepCopy()
	next.Subsets = want.Subsets
	next.Labels = want.Labels
	_, err = w.Update(ctx, next)
	return err
}

// slice returns the EndpointSlice for the members.
func slice(list []netip.AddrPort) *discoveryv1.EndpointSlice {
	yes := true
	name := "https"
	tcp := corev1.ProtocolTCP
	port := int32(list[0].Port())
	out := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: service,
			Labels: map[string]string{discoveryv1.LabelServiceName: service}},
		AddressType: discoveryv1.AddressType(api.FamilyOf(list[0].Addr())),
		Ports:       []discoveryv1.EndpointPort{{Name: &name, Protocol: &tcp, Port: &port}},
	}
	for _, a := range list {
		out.Endpoints = append(out.Endpoints,
			discoveryv1.Endpoint{Addresses: []string{a.Addr().String()}, Conditions: discoveryv1.EndpointConditions{Ready: &yes}})
	}
	return out
}

func writeSlice(ctx context.Context, w reconcile.Writer, s *store.Snapshot, want *discoveryv1.EndpointSlice) error {
	old, err := store.Get[*discoveryv1.EndpointSlice](s,
		api.Key{Resource: "endpointslices.discovery.k8s.io", Namespace: want.Namespace, Name: want.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		_, err = w.Create(ctx, want)
		return err
	} else if err != nil {
		return err
	}
	if equality.Semantic.DeepEqual(old.Endpoints, want.Endpoints) && equality.Semantic.DeepEqual(old.Ports, want.Ports) {
		return nil
	}
	next := old.DeepCopy()
	next.Endpoints = want.Endpoints
	next.Ports = want.Ports
	_, err = w.Update(ctx, next)
	return err
}
