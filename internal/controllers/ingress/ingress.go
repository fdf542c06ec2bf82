// Package ingress runs ingressd while an Ingress or a Gateway needs it. It also maintains the classes, the Gateways' Services, the
// record of which namespace owns which host, the policies that admit ingressd to Compose services, and the
// statuses and Events of Ingresses, Gateways and routes.
package ingress

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights. Other ingress controllers may have an account named
// ingress-controller, which must not get these rights.
var Identity = reconcile.NewIdentity("wherry-ingress").
	Allow("create", "", "namespaces serviceaccounts secrets services configmaps").
	Allow("update delete", "", "serviceaccounts", routing.Name).
	Allow("update delete", "", "services"). // the names of Gateways' Services are not known in advance
	Allow("update delete", "", "secrets", routing.KeySecret).
	Allow("update delete", "", "configmaps", ingresses.OwnersKey.Name).
	Allow("update", "", "configmaps", counterKey.Name).
	Allow("update", "", "namespaces", routing.Namespace).
	Allow("update", "", "pods").
	Allow("create", "apps", "daemonsets").
	Allow("update delete", "apps", "daemonsets", routing.Name).
	Allow("create", rbacv1.GroupName, "roles rolebindings clusterroles clusterrolebindings").
	Allow("update delete escalate bind", rbacv1.GroupName, "roles rolebindings clusterroles clusterrolebindings", role).
	Allow("create", "networking.k8s.io", "ingressclasses").
	Allow("delete", "networking.k8s.io", "ingressclasses", ingresses.Class).
	Allow("update", "networking.k8s.io", "ingresses/status").
	Allow("create update delete", "networking.k8s.io", "networkpolicies").
	Allow("update delete escalate", rbacv1.GroupName, "clusterroles", viewRole, editRole, adminRole).
	Allow("create", gatewayv1.GroupName, "gatewayclasses").
	Allow("delete", gatewayv1.GroupName, "gatewayclasses", routing.GatewayClass).
	Allow("update", gatewayv1.GroupName, "gatewayclasses/status gateways/status listenersets/status httproutes/status "+
		"grpcroutes/status tlsroutes/status tcproutes/status udproutes/status backendtlspolicies/status").
	Events("ingress-controller")

// linger is how long ingressd stays without an Ingress or a Gateway, so that deleting and recreating the only Ingress keeps the address.
// It does not stay while another Service waits for its ports.
const linger = 30 * time.Second

// recheckPause is the least time between a compilation and the next that only a status has caused.
const recheckPause = time.Second

// recheckKey asks for a compilation that is not urgent. The zero key asks for one at once.
var recheckKey = reconcile.Key{Name: "recheck"}

// controller has a single worker, so only inputs, trigger and tasks are used concurrently.
type controller struct {
	write    reconcile.Writer
	events   reconcile.Recorder
	domain   string
	inputs   inputs
	trigger  reconcile.Trigger
	tasks    *taskQueue
	compiler view.Compiler
	compiled time.Time
	// unused is the time since which ingressd serves nothing, noIngress the time since which it serves no Ingress, and pending
	// the time since which Ingresses have no address. They are zero otherwise.
	unused, noIngress, pending time.Time
	reported                   map[report]time.Time
	// granted has the pod ports that were taken from the counter, and that no Service has yet.
	granted map[servicePort]int32
}

// New returns two controllers. The first plans everything and writes ingressd's objects; the second writes into the users'
// namespaces. domain is the cluster's DNS domain.
func New(w reconcile.Writer, events reconcile.Recorder, domain string) []reconcile.Controller {
	c := &controller{write: w, events: events, domain: domain}
	c.tasks = &taskQueue{events: events, recheck: func() { c.trigger.Add(recheckKey) }}
	return []reconcile.Controller{
		{Name: Identity.Name, Inputs: c.inputs.list(), Trigger: &c.trigger, Reconcile: c.reconcile},
		{Name: Identity.Name + "-status", Trigger: &c.tasks.trigger, Workers: taskWorkers, Reconcile: c.tasks.reconcile},
	}
}

// wait is the time until the next reconciliation; 0 means none.
type wait time.Duration

// within shortens the wait to d, if d is positive.
func (w *wait) within(d time.Duration) {
	sooner := *w == 0 || wait(d) < *w
	if d > 0 && sooner {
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

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	if key == recheckKey {
		if left := recheckPause - time.Since(c.compiled); left > 0 {
			return left, nil
		}
		c.trigger.Add(reconcile.Key{})
		return 0, nil
	}
	if err := awaitDefinitions(ctx, s); err != nil {
		return 0, err
	}
	result, reads, err := c.compiler.Compile(s)
	if err != nil {
		return 0, err
	}
	c.compiled = time.Now()
	var next wait
	if c.inputs.follow(reads, s.Revision()) {
		next.within(time.Millisecond)
	}
	set := settings.Read(s)
	classErr := c.gatewayClass(ctx, s, set.Ingress.Enabled)
	aliases, taken := c.aliasTasks(s, result.Gateways)
	unrecorded := c.record(ctx, s, result.Owners)
	if unrecorded == nil { // a status changes the resourceVersion, which decides about a host until the host is recorded
		statuses, err := c.ingressTasks(s, result.Entrances)
		if err != nil {
			return 0, err
		}
		ofGateways := c.statusTasks(s, slices.Concat(result.Statuses(), abandonedStatuses(s)))
		c.tasks.replace(slices.Concat(c.policyTasks(s, result.Connections), aliases, ofGateways, statuses), s.Revision())
	}
	unwritten, workloadErr := c.workload(ctx, s, set, result, &next)
	failed := errors.Join(unrecorded, classErr, workloadErr, c.class(ctx, s, set.Ingress.Enabled), c.userRoles(ctx, s, set.Ingress.Enabled))
	problems := slices.Concat(result.Problems, taken, unwritten)
	pending := slices.DeleteFunc(slices.Clone(result.Entrances), func(e ingresses.Entrance) bool {
		return len(e.Ingresses) == 0 || len(addressesOf(s, e)) > 0
	})
	waited := since(&c.pending, len(pending) > 0)
	for _, e := range pending {
		next.within(startup - waited)
		problems = append(problems, noAddress(s, set, e, waited)...)
	}
	next.within(c.report(problems))
	return time.Duration(next), failed
}

// workload writes or removes ingressd's objects and all Services that lead to it. It returns the problems of the Gateways whose
// Service could not be written.
func (c *controller) workload(
	ctx context.Context, s *store.Snapshot, set settings.Settings, result ingresses.Result, next *wait,
) ([]ingresses.Problem, error) {
	needed := len(result.Served) > 0 || len(result.Gateways) > 0
	unused := since(&c.unused, !needed)
	needsService := slices.ContainsFunc(result.Entrances, func(e ingresses.Entrance) bool { return e.IsService() && len(e.Ingresses) > 0 })
	noIngress := since(&c.noIngress, !needsService)
	// A new Gateway of the same name can only get the address after the old Service is gone.
	failed := reconcile.DeleteAll(ctx, c.write, obsoleteServices(s, result.Gateways))
	if err := c.savePins(ctx, s); err != nil { // no Service is removed before its pins are saved
		return nil, errors.Join(failed, err)
	}
	retire := func(idle time.Duration, keys ...api.Key) {
		switch {
		case len(existing(s, keys)) == 0:
		case !set.Ingress.Enabled || idle >= linger || inTheWay(s, set):
			failed = errors.Join(failed, c.remove(ctx, s, keys...))
		default:
			next.within(linger - idle)
		}
	}
	if !needed {
		retire(unused, removable()...)
		return nil, failed
	}
	switch {
	case set.Ingress.Gateway != "":
		failed = errors.Join(failed, c.remove(ctx, s, serviceKey))
	case !needsService:
		retire(noIngress, serviceKey)
	}
	if r, ok := s.Get(namespaceKey); ok && r.Index.Deleting {
		return nil, failed // it is created again when it is gone
	}
	failed = errors.Join(failed, c.deploy(ctx, s, needsService, set.Ingress.Zone != ""))
	if _, ok := s.Get(namespaceKey); !ok {
		return nil, failed // the creation of the namespace causes the next call
	}
	problems, err := c.gatewayServices(ctx, s, result.Gateways)
	return problems, errors.Join(failed, err)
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
