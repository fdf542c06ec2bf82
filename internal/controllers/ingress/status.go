package ingress

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// startup is how long the Service may lack an address before that is a problem.
	startup = time.Minute
	// repeat is the interval at which a problem is reported again. Events expire after an hour.
	repeat = 45 * time.Minute
	// eventsPerSecond limits the Events of one namespace, so that they leave room for others in the recorder's buffer.
	eventsPerSecond = 100
)

type address = networkingv1.IngressLoadBalancerIngress

// addressesOf returns the addresses at which the Ingresses of an entrance are served.
func addressesOf(s *store.Snapshot, e ingresses.Entrance) (out []address) {
	key := serviceKey
	if !e.IsService() {
		if e.Gateway == nil {
			return nil
		}
		key = gatewayServiceKey(*e.Gateway)
	}
	if svc, ok := s.Lookup(key).(*corev1.Service); ok {
		for _, in := range svc.Status.LoadBalancer.Ingress {
			out = append(out, address{IP: in.IP, Hostname: in.Hostname})
		}
	}
	return out
}

// ingressTasks give the served Ingresses their addresses, and take them from the Ingresses that are no longer served.
func (c *controller) ingressTasks(s *store.Snapshot, entrances []ingresses.Entrance) (out []*task, err error) {
	all, err := store.List[*networkingv1.Ingress](s, view.Ingresses, "")
	if err != nil {
		return nil, err
	}
	want := map[types.UID][]address{}
	for _, e := range entrances {
		addresses := addressesOf(s, e)
		for _, ing := range e.Ingresses {
			want[ing.UID] = addresses
		}
	}
	for _, ing := range all {
		addresses, ours := want[ing.UID]
		if !ours && !writtenHere(ing) { // the status is another controller's
			continue
		}
		if equality.Semantic.DeepEqual(ing.Status.LoadBalancer.Ingress, addresses) {
			continue
		}
		out = append(out, statusTask(ing, addresses, func(ctx context.Context) (api.Object, error) {
			next := ing.DeepCopy()
			next.Status.LoadBalancer.Ingress = slices.Clone(addresses)
			return c.write.UpdateStatus(ctx, next)
		}))
	}
	return out, nil
}

func statusTask(obj api.Object, value any, write func(context.Context) (api.Object, error)) *task {
	return &task{
		id:      string(obj.GetUID()),
		about:   obj,
		reason:  "StatusNotWritten",
		version: obj.GetResourceVersion(),
		value:   value,
		write:   write,
	}
}

// statusTasks write the statuses of the Gateway API's objects.
func (c *controller) statusTasks(s *store.Snapshot, statuses []gateways.Status) (out []*task) {
	kinds := s.Codec().Kinds()
	for _, status := range statuses {
		stored, ok := kinds.Of(status.Object)
		if !ok {
			continue // the definition has changed, which causes another compilation
		}
		k, ok := servedKind(kinds, stored.KeyResource())
		if !ok {
			continue
		}
		var schema uint64 // a new definition may have the fields that the former has pruned or refused
		if r, ok := s.Get(definitionKey(stored.KeyResource())); ok {
			schema = r.Revision
		}
		out = append(out, statusTask(status.Object, []any{schema, status.Value}, func(ctx context.Context) (api.Object, error) {
			return writeStatus(ctx, c.write, k, status)
		}))
	}
	return out
}

// writeStatus writes a status through the served kind k, unless the object has changed.
func writeStatus(ctx context.Context, w reconcile.Writer, k *api.Kind, status gateways.Status) (api.Object, error) {
	value, err := toJSON(status.Value)
	if err != nil {
		return nil, err
	}
	now := time.Now().UTC().Format(time.RFC3339)
	eachCondition(value, func(condition map[string]any) {
		if condition[transitionTime] == nil {
			condition[transitionTime] = now
		}
	})
	update := func() (api.Object, error) {
		all, err := status.Object.DeepCopyObject().(*api.Dynamic).Map()
		if err != nil {
			return nil, err
		}
		all["apiVersion"] = k.APIVersion()
		all["status"] = value
		next := k.New().(*api.Dynamic)
		if _, err := next.SetMap(all); err != nil { // prunes the fields that an older definition lacks
			return nil, err
		}
		return w.UpdateStatus(ctx, next)
	}
	written, err := update()
	// Before version 1.2 of the experimental definitions, a GatewayClass's features were strings.
	if fields, ok := value.(map[string]any); ok && errors.Is(err, apierr.ErrInvalid) && fields["supportedFeatures"] != nil {
		delete(fields, "supportedFeatures")
		return update()
	}
	return written, err
}

const transitionTime = "lastTransitionTime"

// toJSON returns a copy of a value as decoded JSON.
func toJSON(value any) (out any, err error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &out)
	return out, err
}

// eachCondition visits the conditions in decoded JSON.
func eachCondition(value any, visit func(map[string]any)) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			eachCondition(element, visit)
		}
	case map[string]any:
		if _, ok := value[transitionTime]; ok {
			visit(value)
			return
		}
		for _, field := range value {
			eachCondition(field, visit)
		}
	}
}

// writtenHere reports whether this controller wrote the status. The addresses do not tell: they may be those of the nodes, which
// another ingress controller has too.
func writtenHere(obj api.Object) bool {
	return slices.ContainsFunc(obj.GetManagedFields(), func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == "kube-controller-manager" && m.Subresource == "status"
	})
}

// noAddress returns the problems of Ingresses whose Service has had no address for some time.
func noAddress(s *store.Snapshot, set settings.Settings, e ingresses.Entrance, waited time.Duration) (out []ingresses.Problem) {
	var why string
	switch owner, port := portOwner(s, set); {
	case e.IsService() && owner != nil && gateways.Of(owner) != "":
		why = fmt.Sprintf("port %d of the nodes belongs to Gateway %s. Set ingress-gateway to %[2]s to serve the Ingresses there, "+
			"or set load-balancer-addresses to give each its own address", port, gateways.Of(owner))
	case e.IsService() && owner != nil:
		why = fmt.Sprintf("port %d of the nodes belongs to Service %s/%s. Set load-balancer-addresses to give each Service "+
			"its own address or, if that Service is another ingress controller, set spec.ingressClassName to its class",
			port, owner.Namespace, owner.Name)
	case waited < startup:
		return nil
	case e.Class != nil && e.GatewayName == "":
		why = "for the reason, run: wherry why ingressclass/" + e.Class.Name
	case !e.IsService():
		why = "create that Gateway, read its status, or change " + e.ChosenBy()
	default:
		why = "for the reason, run: kubectl describe service,daemonset,pods --namespace " + routing.Namespace
	}
	message := fmt.Sprintf("%s has no address, so no request from outside arrives; %s", e, why)
	for _, ing := range e.Ingresses {
		out = append(out, ingresses.Problem{Object: ing, Reason: "NoAddress", Message: message})
	}
	return out
}

// report identifies a problem.
type report struct {
	object          types.UID
	reason, message string
}

// report records an Event for each problem that is new or due again. It returns the time until the next problem is due.
func (c *controller) report(problems []ingresses.Problem) time.Duration {
	var next wait
	reported := make(map[report]time.Time, len(problems))
	now := time.Now()
	recent := map[string]int{}
	for _, p := range problems {
		if at, known := c.reported[report{p.Object.GetUID(), p.Reason, p.Message}]; known && now.Sub(at) < time.Second {
			recent[p.Object.GetNamespace()]++
		}
	}
	for _, p := range problems {
		key := report{p.Object.GetUID(), p.Reason, p.Message}
		at, known := c.reported[key]
		if !known || now.Sub(at) >= repeat {
			if recent[p.Object.GetNamespace()] >= eventsPerSecond {
				next.within(time.Second)
				continue
			}
			recent[p.Object.GetNamespace()]++
			c.events.Event(p.Object, corev1.EventTypeWarning, p.Reason, p.Message)
			at = now
		}
		reported[key] = at
		next.within(repeat - now.Sub(at))
	}
	c.reported = reported
	return time.Duration(next)
}
