package ingresses

import (
	"cmp"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
)

// serviceIndex reads each part of a Service once in a build, so that a reference that fails or exceeds the limit costs little.
type serviceIndex struct {
	objects Objects
	byName  map[types.NamespacedName]*indexedService
}

// indexedService has the parts of a Service. Each is nil until it is needed.
type indexedService struct {
	ports     map[networkingv1.ServiceBackendPort]*corev1.ServicePort // by name, and by number
	slices    *sizedSlices
	addresses *[]netip.Addr
}

// sizedSlices has the slices of a Service. size covers both the search for the endpoints of one port, and its result.
type sizedSlices struct {
	all  []*discoveryv1.EndpointSlice
	size int
}

func newServiceIndex(objects Objects) *serviceIndex {
	return &serviceIndex{objects: objects, byName: map[types.NamespacedName]*indexedService{}}
}

func (x *serviceIndex) of(svc *corev1.Service) *indexedService {
	name := types.NamespacedName{Namespace: svc.Namespace, Name: svc.Name}
	if x.byName[name] == nil {
		x.byName[name] = &indexedService{}
	}
	return x.byName[name]
}

// port returns a TCP port of a Service, which may be nil. If the port is missing, the result has only its number.
func (x *serviceIndex) port(svc *corev1.Service, want networkingv1.ServiceBackendPort) (corev1.ServicePort, bool) {
	if svc != nil {
		s := x.of(svc)
		if s.ports == nil {
			s.ports = tcpPorts(svc)
		}
		if p := s.ports[want]; p != nil {
			return *p, true
		}
	}
	return corev1.ServicePort{Port: want.Number}, false
}

func tcpPorts(svc *corev1.Service) map[networkingv1.ServiceBackendPort]*corev1.ServicePort {
	ports := map[networkingv1.ServiceBackendPort]*corev1.ServicePort{}
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		if cmp.Or(p.Protocol, corev1.ProtocolTCP) != corev1.ProtocolTCP {
			continue
		}
		ports[networkingv1.ServiceBackendPort{Number: p.Port}] = p
		if p.Name != "" {
			ports[networkingv1.ServiceBackendPort{Name: p.Name}] = p
		}
	}
	return ports
}

func (x *serviceIndex) slicesOf(svc *corev1.Service) sizedSlices {
	s := x.of(svc)
	if s.slices == nil {
		s.slices = &sizedSlices{all: x.objects.Slices(svc.Namespace, svc.Name)}
		for _, slice := range s.slices.all {
			s.slices.size += 1 + len(slice.Ports) + len(slice.Endpoints)*endpointSize
		}
	}
	return *s.slices
}

// addresses returns the result of addressesOf, which callers share.
func (x *serviceIndex) addresses(svc *corev1.Service) []netip.Addr {
	s := x.of(svc)
	if s.addresses == nil {
		s.addresses = new(addressesOf(x.objects, svc))
	}
	return *s.addresses
}
