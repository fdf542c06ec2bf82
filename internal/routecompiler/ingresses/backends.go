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
	port, found := servicePort(svc, ref.Port)
	portName := ref.Port.Name
	if port.Port != 0 {
		portName = strconv.Itoa(int(port.Port))
	}
	key := ref.namespace + "/" + ref.Name + ":" + portName
	var list []string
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
		list = endpoints(svc, "", withPort(s.objects.Slices(ref.namespace, ref.Name), port.Port))
	case hasAllPorts(svc):
		return backend{key: key, fault: "the Service " + ref.Name + " has no names for its ports", remedy: "name the port by its number"}
	case !found:
		return backend{key: key, fault: fmt.Sprintf("the Service %s has no TCP port %s", ref.Name, portName),
			remedy: "name a port of the Service, not of its pods"}
	default:
		list = endpoints(svc, port.Name, s.objects.Slices(ref.namespace, ref.Name))
	}
	if !s.budget.reserve(ref.from, backendSize+len(list)*endpointSize) {
		return backend{key: key, fault: "the Service " + ref.Name + " is not used: " + tooLarge, remedy: "remove some"}
	}
	s.byKey[key] = &routing.Backend{Endpoints: list, External: external}
	return backend{key: key, service: svc, port: port}
}

// servicePort returns a TCP port of a Service, which may be nil. If the port is missing, the result has only its number.
func servicePort(svc *corev1.Service, want networkingv1.ServiceBackendPort) (corev1.ServicePort, bool) {
	if svc != nil {
		for _, p := range svc.Spec.Ports {
			tcp := cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP
			hasName := want.Name != "" && p.Name == want.Name
			wanted := hasName || p.Port == want.Number
			if tcp && wanted {
				return p, true
			}
		}
	}
	return corev1.ServicePort{Port: want.Number}, false
}

// endpoints returns the endpoints of a Service's port. They are of one address family, so that each pod counts once: the
// Service's first family, unless only the other has endpoints.
func endpoints(svc *corev1.Service, port string, all []*discoveryv1.EndpointSlice) []string {
	primary := discoveryv1.AddressTypeIPv4
	if len(svc.Spec.IPFamilies) > 0 {
		primary = discoveryv1.AddressType(svc.Spec.IPFamilies[0])
	}
	var ranks [4][]string // ready in the first and the other family, then terminating
	for _, s := range all {
		i := slices.IndexFunc(s.Ports, func(p discoveryv1.EndpointPort) bool { return p.Port != nil && valueOr(p.Name, "") == port })
		if i < 0 || s.AddressType == discoveryv1.AddressTypeFQDN { // names would evade the setting ingress-external-names
			continue
		}
		for j := range s.Endpoints {
			e := &s.Endpoints[j]
			rank := 0
			if c := e.Conditions; !valueOr(c.Ready, true) {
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
				ranks[rank] = append(ranks[rank], netip.AddrPortFrom(a, uint16(*s.Ports[i].Port)).String())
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
