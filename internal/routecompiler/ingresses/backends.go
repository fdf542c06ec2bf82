package ingresses

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

const createService = "create it in the Ingress's namespace"

type backendRef struct {
	from      string // the namespace of the referring object, against whose limit a new backend counts
	namespace string
	networkingv1.IngressServiceBackend
}

// backend is a resolved backendRef. Unless it has a fault, key is in Config.Backends.
type backend struct {
	key, fault, remedy string
	service            *corev1.Service
	port               corev1.ServicePort
}

func findService(objects Objects, namespace, name string) *corev1.Service {
	svc, _ := objects.Lookup(api.Key{Resource: "services", Namespace: namespace, Name: name}).(*corev1.Service)
	return svc
}

// backendSet resolves the references to Services, and fills Config.Backends.
type backendSet struct {
	objects       Objects
	externalNames bool // the setting ingress-external-names
	services      *memo.Table[*serviceOptions]
	index         *serviceIndex
	budget        *budget
	problems      *problemLog
	connections   *connectionSet

	byRef map[backendRef]backend
	byKey map[string]*routing.Backend // Config.Backends
}

func (s *backendSet) backend(namespace string, spec *networkingv1.IngressBackend) backend {
	if spec.Service == nil {
		return backend{fault: "a backend of the type resource is not supported", remedy: "name a Service"}
	}
	return s.find(backendRef{from: namespace, namespace: namespace, IngressServiceBackend: *spec.Service})
}

func (s *backendSet) find(ref backendRef) backend {
	out, ok := s.byRef[ref]
	if !ok {
		out = s.resolve(ref)
		s.byRef[ref] = out
	}
	return out
}

func (s *backendSet) resolve(ref backendRef) backend {
	svc := findService(s.objects, ref.namespace, ref.Name)
	port, found := s.index.port(svc, ref.Port)
	portName := ref.Port.Name
	if port.Port != 0 {
		portName = strconv.Itoa(int(port.Port))
	}
	key := ref.namespace + "/" + ref.Name + ":" + portName
	var list []string
	var source sizedSlices
	external := svc != nil && svc.Spec.Type == corev1.ServiceTypeExternalName
	switch {
	case s.byKey[key] != nil:
		return backend{key: key, service: svc, port: port}
	case svc == nil:
		return backend{key: key, fault: "the Service " + ref.Name + " does not exist", remedy: createService}
	case external && !s.externalNames:
		return backend{key: key, fault: "the Service " + ref.Name + " is of the type ExternalName",
			remedy: "an administrator can allow that with the cluster's setting ingress-external-names"}
	case external && port.Port != 0:
		number := cmp.Or(port.TargetPort.IntVal, port.Port)
		list = []string{net.JoinHostPort(svc.Spec.ExternalName, strconv.Itoa(int(number)))}
	case hasAllPorts(svc) && port.Port != 0:
		source = s.index.slicesOf(svc)
	case hasAllPorts(svc):
		return backend{key: key, fault: "the Service " + ref.Name + " has no names for its ports", remedy: "name the port by its number"}
	case !found:
		return backend{key: key, fault: fmt.Sprintf("the Service %s has no TCP port %s", ref.Name, portName),
			remedy: "name a port of the Service, not of its pods"}
	default:
		source = s.index.slicesOf(svc)
	}
	if !s.budget.reserve(ref.from, backendSize+len(list)*endpointSize+source.size) {
		return backend{key: key, fault: "the Service " + ref.Name + " is not used: " + tooLarge, remedy: "remove some"}
	}
	if !external {
		list = endpoints(svc, port, source.all)
	}
	s.byKey[key] = &routing.Backend{Endpoints: list, External: external}
	return backend{key: key, service: svc, port: port}
}

// slicePort returns the number that a Service's port has at the endpoints of a slice.
func slicePort(svc *corev1.Service, port corev1.ServicePort, s *discoveryv1.EndpointSlice) (number int32, found bool) {
	if hasAllPorts(svc) {
		return port.Port, true
	}
	for _, p := range s.Ports {
		if p.Port != nil && valueOr(p.Name, "") == port.Name {
			return *p.Port, true
		}
	}
	return 0, false
}

// endpoints returns the endpoints of a Service's port. They are of one address family, so that each pod counts once: the
// Service's first family, unless only the other has endpoints.
func endpoints(svc *corev1.Service, port corev1.ServicePort, all []*discoveryv1.EndpointSlice) []string {
	primary := discoveryv1.AddressTypeIPv4
	if len(svc.Spec.IPFamilies) > 0 {
		primary = discoveryv1.AddressType(svc.Spec.IPFamilies[0])
	}
	var ranks [4][]string // ready in the first and the other family, then terminating
	for _, s := range all {
		number, found := slicePort(svc, port, s)
		if !found || s.AddressType == discoveryv1.AddressTypeFQDN { // names would evade the setting ingress-external-names
			continue
		}
		for j := range s.Endpoints {
			e := &s.Endpoints[j]
			rank := 0
			c := e.Conditions
			ready := valueOr(c.Ready, true)
			if hasAllPorts(svc) { // it also publishes pods that are not ready
				ready = valueOr(c.Serving, true) && !valueOr(c.Terminating, false)
			}
			if !ready {
				rank = 2
				if !valueOr(c.Serving, true) || !valueOr(c.Terminating, false) {
					continue
				}
			}
			if s.AddressType != primary {
				rank++
			}
			if len(e.Addresses) == 0 {
				continue
			}
			if a, err := netip.ParseAddr(e.Addresses[0]); err == nil {
				ranks[rank] = append(ranks[rank], netip.AddrPortFrom(a, uint16(number)).String())
			}
		}
	}
	for _, list := range ranks {
		if len(list) > 0 {
			slices.Sort(list)
			return slices.Compact(list)
		}
	}
	return nil
}

func valueOr[T any](p *T, otherwise T) T {
	if p == nil {
		return otherwise
	}
	return *p
}
