// Package servicecidr finishes the deletion of ServiceCIDRs, and maintains an
// IPAddress object for each cluster IP. Package alloc allocates the addresses.
//
// https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/
package servicecidr

import (
	"context"
	"slices"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/networking"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("service-cidrs").
	Allow("update", "networking.k8s.io", "servicecidrs").
	Allow("create delete", "networking.k8s.io", "ipaddresses")

// New returns the controller that removes the finalizer of a deleted ServiceCIDR
// when no service depends on it.
func New(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name:   Identity.Name,
		Inputs: []reconcile.Input{{Resource: alloc.ServiceCIDRs, Keys: all}, {Resource: alloc.Addresses, Keys: all}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			c, err := store.Get[*networkingv1.ServiceCIDR](s, api.Key{Resource: alloc.ServiceCIDRs, Name: key.Name})
			if err != nil {
				return 0, apierr.IgnoreNotFound(err)
			}
			i := slices.Index(c.Finalizers, networking.ServiceCIDRFinalizer)
			if i < 0 || c.DeletionTimestamp == nil || alloc.InUse(s, c.Name) {
				return 0, nil
			}
			c = c.DeepCopy()
			c.Finalizers = slices.Delete(c.Finalizers, i, i+1)
			_, err = w.Update(ctx, c)
			return 0, apierr.IgnoreNotFound(err)
		},
	}
}

// all returns all ServiceCIDRs if a ServiceCIDR has changed or an address was released.
func all(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.New != nil && e.New.Resource == alloc.Addresses {
		return nil
	}
	var keys []reconcile.Key
	for r := range s.Scan(alloc.ServiceCIDRs, "", api.Key{}) {
		keys = append(keys, reconcile.KeyOf(r))
	}
	return keys
}

// Addresses returns the controller of the IPAddress objects of services. It leaves
// other IPAddress objects as they are.
func Addresses(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name: "ipaddress", Workers: 4,
		Inputs: []reconcile.Input{{Resource: alloc.Addresses}, {Resource: alloc.IPAddresses}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (_ time.Duration, err error) {
			at := api.Key{Resource: alloc.IPAddresses, Name: key.Name}
			have, exists := s.Lookup(at).(*networkingv1.IPAddress)
			namespace, name, allocated := alloc.ServiceOf(s, key.Name)
			parent := networkingv1.ParentReference{Resource: "services", Namespace: namespace, Name: name}
			switch {
			case allocated && !exists:
				_, err = w.Create(ctx, address(key.Name, parent))
			case exists && have.Labels[networkingv1.LabelManagedBy] == alloc.ManagedBy && *have.Spec.ParentRef != parent:
				// The parent is immutable. The deletion triggers another round.
				err = w.Delete(ctx, at, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(have.UID))})
			}
			return 0, apierr.IgnoreNotFound(err)
		},
	}
}

func address(ip string, parent networkingv1.ParentReference) *networkingv1.IPAddress {
	return &networkingv1.IPAddress{
		ObjectMeta: metav1.ObjectMeta{Name: ip, Labels: map[string]string{
			networkingv1.LabelManagedBy: alloc.ManagedBy, networkingv1.LabelIPAddressFamily: string(api.FamilyOfText(ip)),
		}},
		Spec: networkingv1.IPAddressSpec{ParentRef: &parent},
	}
}
