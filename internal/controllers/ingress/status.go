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

	"github.com/wherry-project/wherry/internal/api/ingresses"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// startup is how long the Service may lack an address before that is a problem.
	startup = time.Minute
	// repeat is the interval at which a problem is reported again. Events expire after an hour.
	repeat = 45 * time.Minute
)

type address = networkingv1.IngressLoadBalancerIngress

// addressesOf returns the addresses of ingressd's Service.
func addressesOf(s *store.Snapshot) (out []address) {
	if svc, ok := s.Lookup(serviceKey).(*corev1.Service); ok {
		for _, in := range svc.Status.LoadBalancer.Ingress {
			out = append(out, address{IP: in.IP, Hostname: in.Hostname})
		}
	}
	return out
}

// statuses gives the served Ingresses their addresses, and takes them from the Ingresses that are no longer served.
func (c *controller) statuses(ctx context.Context, s *store.Snapshot, served []*networkingv1.Ingress, addresses []address) error {
	all, err := store.List[*networkingv1.Ingress](s, view.Ingresses, "")
	if err != nil {
		return err
	}
	want := map[types.UID][]address{}
	for _, ing := range served {
		want[ing.UID] = addresses
	}
	all = slices.DeleteFunc(all, func(ing *networkingv1.Ingress) bool {
		addresses, ours := want[ing.UID]
		return !ours && !writtenHere(ing) || equality.Semantic.DeepEqual(ing.Status.LoadBalancer.Ingress, addresses)
	})
	errs := make([]error, len(all))
	reconcile.Each(ctx, len(all), func(i int) {
		next := all[i].DeepCopy()
		next.Status.LoadBalancer.Ingress = slices.Clone(want[next.UID])
		_, err := c.write.UpdateStatus(ctx, next)
		errs[i] = apierr.IgnoreNotFound(err)
	})
	return errors.Join(errs...)
}

// writtenHere reports whether this controller wrote the status. The addresses do not tell: they may be those of the nodes, which
// another ingress controller has too.
func writtenHere(ing *networkingv1.Ingress) bool {
	return slices.ContainsFunc(ing.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == "kube-controller-manager" && m.Subresource == "status"
	})
}

// noAddress returns the problems of Ingresses whose Service has had no address for some time.
func noAddress(s *store.Snapshot, set settings.Settings, served []*networkingv1.Ingress, waited time.Duration) (out []ingresses.Problem) {
	var why string
	if owner, port := portOwner(s, set); owner != nil {
		why = fmt.Sprintf("port %d of the nodes belongs to Service %s/%s. Set load-balancer-addresses to give each Service "+
			"its own address or, if that Service is another ingress controller, set spec.ingressClassName to its class",
			port, owner.Namespace, owner.Name)
	} else if waited >= startup {
		why = "for the reason, run: kubectl describe service,daemonset,pods --namespace " + routing.Namespace
	} else {
		return nil
	}
	message := fmt.Sprintf("Service %s/%s has no address, so no request from outside arrives; %s", routing.Namespace, routing.Name, why)
	for _, ing := range served {
		out = append(out, ingresses.Problem{Object: ing, Reason: "NoAddress", Message: message})
	}
	return out
}

// report identifies a problem.
type report struct {
	ingress         types.UID
	reason, message string
}

// report records an Event for each problem that is new or due again. It returns the time until the next problem is due.
func (c *controller) report(problems []ingresses.Problem) time.Duration {
	var next wait
	reported := make(map[report]time.Time, len(problems))
	now := time.Now()
	for _, p := range problems {
		key := report{p.Object.GetUID(), p.Reason, p.Message}
		at, known := c.reported[key]
		if !known || now.Sub(at) >= repeat {
			c.events.Event(p.Object, corev1.EventTypeWarning, p.Reason, p.Message)
			at = now
		}
		reported[key] = at
		next.within(repeat - now.Sub(at))
	}
	c.reported = reported
	return time.Duration(next)
}
