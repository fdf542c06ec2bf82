// Package ingress runs ingressd while an Ingress needs it. It also maintains the IngressClass, the record of which namespace owns
// which host, and the statuses and Events of the Ingresses.
package ingress

import (
	"context"
	"errors"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/ingresses"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights. Other ingress controllers may have an account named
// ingress-controller, which must not get these rights.
var Identity = reconcile.NewIdentity("wherry-ingress").
	Allow("create", "", "namespaces serviceaccounts secrets services configmaps").
	Allow("update delete", "", "serviceaccounts services", routing.Name, dnsService).
	Allow("update delete", "", "secrets", routing.KeySecret).
	Allow("update delete", "", "configmaps", ingresses.OwnersKey.Name).
	Allow("update", "", "namespaces", routing.Namespace).
	Allow("create", "apps", "daemonsets").
	Allow("update delete", "apps", "daemonsets", routing.Name).
	Allow("create", rbacv1.GroupName, "roles rolebindings clusterroles clusterrolebindings").
	Allow("update delete escalate bind", rbacv1.GroupName, "roles rolebindings clusterroles clusterrolebindings", role).
	Allow("create", "networking.k8s.io", "ingressclasses").
	Allow("delete", "networking.k8s.io", "ingressclasses", ingresses.Class).
	Allow("update", "networking.k8s.io", "ingresses/status").
	Events("ingress-controller")

// linger is how long ingressd stays without an Ingress, so that deleting and recreating the only Ingress keeps the address.
// It does not stay while another Service waits for its ports.
const linger = 30 * time.Second

// controller has a single key, so only inputs is used concurrently.
type controller struct {
	write    reconcile.Writer
	events   reconcile.Recorder
	inputs   inputs
	compiler view.Compiler
	// unused is the time since which no Ingress is served, and pending the time since which Ingresses have no address. They are
	// zero otherwise.
	unused, pending time.Time
	reported        map[report]time.Time
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{write: w, events: events}
	return reconcile.Controller{Name: Identity.Name, Inputs: c.inputs.list(), Reconcile: c.reconcile}
}

// wait is the time until the next reconciliation; 0 means none.
type wait time.Duration

// within shortens the wait to d, if d is positive.
func (w *wait) within(d time.Duration) {
	if d > 0 && (*w == 0 || wait(d) < *w) {
		*w = wait(d)
	}
}

// since returns for how long a condition has held. began has the time at which the condition was first seen.
func since(began *time.Time, holds bool) time.Duration {
	if !holds {
		*began = time.Time{}
		return 0
	}
	if began.IsZero() {
		*began = time.Now()
	}
	return time.Since(*began)
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	result, reads, err := c.compiler.Compile(s)
	if err != nil {
		return 0, err
	}
	var next wait
	if c.inputs.follow(reads, s.Revision()) {
		next.within(time.Millisecond)
	}
	set := settings.Read(s)
	unrecorded := c.record(ctx, s, result.Owners)
	failed := errors.Join(unrecorded, c.class(ctx, s, set.Ingress.Enabled))
	unsaved := c.savePins(ctx, s)
	switch unused := since(&c.unused, len(result.Served) == 0); {
	case unsaved != nil: // no Service is removed before its pins are saved
		failed = errors.Join(failed, unsaved)
	case len(result.Served) > 0:
		failed = errors.Join(failed, c.deploy(ctx, s, set.Ingress.Zone != ""))
	case !set.Ingress.Enabled || unused >= linger || inTheWay(s, set):
		failed = errors.Join(failed, c.remove(ctx, s, removable()...))
	case len(existing(s, removable())) > 0:
		next.within(linger - unused)
	}
	addresses := addressesOf(s)
	problems := result.Problems
	pending := len(result.Served) > 0 && len(addresses) == 0
	if waited := since(&c.pending, pending); pending {
		next.within(startup - waited)
		problems = append(problems, noAddress(s, set, result.Served, waited)...)
	}
	next.within(c.report(problems))
	if unrecorded == nil { // a status changes the resourceVersion, which decides about a host until the host is recorded
		failed = errors.Join(failed, c.statuses(ctx, s, result.Served, addresses))
	}
	return time.Duration(next), failed
}

// record stores the owners of the hosts. A record without hosts is deleted.
func (c *controller) record(ctx context.Context, s *store.Snapshot, want *corev1.ConfigMap) (err error) {
	switch have, exists := s.Lookup(ingresses.OwnersKey).(*corev1.ConfigMap); {
	case len(want.Data) == 0:
		err = c.remove(ctx, s, ingresses.OwnersKey)
	case !exists:
		_, err = c.write.Create(ctx, want.DeepCopy())
	case !maps.Equal(have.Data, want.Data):
		next := have.DeepCopy()
		next.Data = maps.Clone(want.Data)
		_, err = c.write.Update(ctx, next)
	}
	return err
}

func (c *controller) remove(ctx context.Context, s *store.Snapshot, keys ...api.Key) error {
	return reconcile.DeleteAll(ctx, c.write, existing(s, keys))
}

func existing(s *store.Snapshot, keys []api.Key) (out []*api.Record) {
	for _, key := range keys {
		if r, ok := s.Get(key); ok {
			out = append(out, r)
		}
	}
	return out
}
