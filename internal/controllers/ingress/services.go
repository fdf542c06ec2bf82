package ingress

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// servicePrefix begins the names of both Services of a Gateway.
	servicePrefix    = "gateway-"
	reasonNotWritten = "ServiceNotWritten"
)

func gatewayServiceKey(g gateways.Gateway) api.Key {
	return inNamespace("services", gateways.ServiceName(g.Gateway))
}

// obsoleteServices returns the LoadBalancer Services of the Gateways that are not in the list.
func obsoleteServices(s *store.Snapshot, list []gateways.Gateway) (out []*api.Record) {
	wanted := map[api.Key]bool{}
	for _, g := range list {
		wanted[gatewayServiceKey(g)] = true
	}
	for r := range s.Scan("services", routing.Namespace, api.Key{}) {
		if !wanted[r.Key] && strings.HasPrefix(r.Name, servicePrefix) && gateways.Of(decode[corev1.Service](s, r)) != "" {
			out = append(out, r)
		}
	}
	return out
}

// assignedPodPorts returns the pod ports of the Gateways' Services, and the set of all pod ports that Services use. A pod port that
// occurs twice, after an edit by hand, counts as assigned to neither port.
func assignedPodPorts(services []*corev1.Service) (assigned map[servicePort]int32, used map[int32]bool) {
	assigned = map[servicePort]int32{}
	used = map[int32]bool{}
	first := map[int32]servicePort{}
	for _, svc := range services {
		for _, p := range svc.Spec.Ports {
			switch n := p.TargetPort.IntVal; {
			case !isPodPort(n) || !strings.HasPrefix(svc.Name, servicePrefix):
			case used[n]:
				delete(assigned, first[n])
			default:
				used[n] = true
				first[n] = servicePort{svc.Name, p.Port}
				assigned[first[n]] = n
			}
		}
	}
	return assigned, used
}

// gatewayServices writes the Gateways' LoadBalancer Services. It returns a problem for each that it could not write.
func (c *controller) gatewayServices(ctx context.Context, s *store.Snapshot, list []gateways.Gateway) ([]ingresses.Problem, error) {
	services, err := store.List[*corev1.Service](s, "services", routing.Namespace)
	if err != nil {
		return nil, err
	}
	assigned, used := assignedPodPorts(services)
	// Fixed addresses go first, so that no other Gateway gets them meanwhile.
	list = slices.Clone(list)
	slices.SortStableFunc(list, func(a, b gateways.Gateway) int { return len(b.Addresses) - len(a.Addresses) })
	var wanted []servicePort
	for _, g := range list {
		key := gatewayServiceKey(g)
		for _, number := range g.Ports {
			if p := (servicePort{key.Name, number}); assigned[p] == 0 {
				wanted = append(wanted, p)
			}
		}
	}
	ungranted := c.grant(ctx, s, wanted, used)
	for p, n := range c.granted {
		assigned[p] = n
	}
	failed := ungranted
	var problems []ingresses.Problem
	for _, g := range list {
		have, _ := s.Lookup(gatewayServiceKey(g)).(*corev1.Service)
		want, complete := gatewayService(g, have, assigned)
		err := c.put(ctx, have, want)
		if err == nil {
			maps.DeleteFunc(c.granted, func(p servicePort, _ int32) bool { return p.service == want.Name })
		}
		failed = errors.Join(failed, err)
		if !complete {
			err = errors.Join(err, ungranted)
		}
		obj := s.Lookup(g.Key())
		lostRace := errors.Is(err, apierr.ErrConflict) || errors.Is(err, apierr.ErrAlreadyExists) // the next pass mends that
		if err != nil && !lostRace && obj != nil {
			message := fmt.Sprintf("Service %s/%s does not follow the Gateway: %v", want.Namespace, want.Name, err)
			problems = append(problems, ingresses.Problem{Object: obj, Reason: reasonNotWritten, Message: message})
		}
	}
	return problems, failed
}

// put creates or updates a Service, unless want has no port, which the API would refuse. have may be nil.
func (c *controller) put(ctx context.Context, have, want *corev1.Service) (err error) {
	switch {
	case len(want.Spec.Ports) == 0:
	case have == nil:
		_, err = c.write.Create(ctx, want)
	case have.DeletionTimestamp == nil && !equality.Semantic.DeepEqual(have, want):
		_, err = c.write.Update(ctx, want)
	}
	if have != nil && err != nil {
		return errors.Join(err, c.putSourceRanges(ctx, have, want.Spec.LoadBalancerSourceRanges))
	}
	return err
}

// putSourceRanges writes only the source ranges of a Service. Another field that the API refuses must not leave a Gateway open.
func (c *controller) putSourceRanges(ctx context.Context, have *corev1.Service, ranges []string) error {
	if len(ranges) == 0 || slices.Equal(have.Spec.LoadBalancerSourceRanges, ranges) {
		return nil
	}
	next := have.DeepCopy()
	next.Spec.LoadBalancerSourceRanges = ranges
	_, err := c.write.Update(ctx, next)
	return err
}

// gatewayService returns the Service of a Gateway, with the fields of have that others may set. have may be nil. It leaves out the
// ports without a pod port, and reports whether every port has one.
func gatewayService(g gateways.Gateway, have *corev1.Service, podPorts map[servicePort]int32) (_ *corev1.Service, complete bool) {
	definition := service(gatewayServiceKey(g))
	svc := definition
	if have != nil {
		svc = have.DeepCopy()
	}
	setInfrastructure(&svc.ObjectMeta, g, func(string) bool { return true })
	for key, value := range selector() {
		metav1.SetMetaDataLabel(&svc.ObjectMeta, key, value)
	}
	spec := &svc.Spec
	spec.Type = definition.Spec.Type
	spec.Selector = selector()
	spec.ExternalTrafficPolicy = definition.Spec.ExternalTrafficPolicy
	spec.AllocateLoadBalancerNodePorts = new(false)
	spec.Ports = nil
	for _, number := range g.Ports {
		if target := podPorts[servicePort{svc.Name, number}]; target != 0 {
			spec.Ports = append(spec.Ports, corev1.ServicePort{
				Name:       fmt.Sprint("tcp-", number),
				Protocol:   corev1.ProtocolTCP,
				Port:       number,
				TargetPort: intstr.FromInt32(target),
			})
		}
	}
	spec.LoadBalancerSourceRanges = texts(g.SourceRanges)
	if !g.Unchanged { // an invalid Gateway that waits for a fixed address must not get an automatic address
		requestAddresses(svc, texts(g.Addresses))
	}
	if svc.Annotations[support.AddressAnnotation] == "" { // a copy from spec.infrastructure would override the validated address
		maps.DeleteFunc(svc.Annotations, func(key, _ string) bool { return slices.Contains(support.AddressAnnotations, key) })
	}
	return svc, len(spec.Ports) == len(g.Ports)
}

// requestAddresses uses the field for a single address, since more load balancers know it than the annotation.
func requestAddresses(svc *corev1.Service, addresses []string) {
	svc.Spec.LoadBalancerIP = ""
	delete(svc.Annotations, support.AddressAnnotation)
	if len(addresses) == 1 {
		svc.Spec.LoadBalancerIP = addresses[0]
	} else if len(addresses) > 1 {
		svc.Annotations[support.AddressAnnotation] = strings.Join(addresses, ",")
	}
}

func texts[T fmt.Stringer](list []T) (out []string) {
	for _, value := range list {
		out = append(out, value.String())
	}
	return out
}
