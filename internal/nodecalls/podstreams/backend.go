package podstreams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/store"
)

var _ api.Backends = (*Streams)(nil)

// nodedPort is the port of noded's own HTTP server.
const nodedPort = 10250

// Backend implements api.Backends.
func (s *Streams) Backend(ctx context.Context, resource, namespace, name, port string) (api.Backend, error) {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return api.Backend{}, err
	}
	var b api.Backend
	switch resource {
	case "pods":
		b, err = podBackend(snap, namespace, name, port)
	case "services":
		b, err = s.serviceBackend(snap, namespace, name, port)
	case "nodes":
		return nodeBackend(snap, name, port)
	default:
		return api.Backend{}, apierr.BadRequest("%s have no proxy; pods, services and nodes do", resource)
	}
	b.Namespace = namespace
	return b, err
}

// DialBackend implements api.Backends.
func (s *Streams) DialBackend(ctx context.Context, b api.Backend) (net.Conn, error) {
	open := &internalv1.DialStart{Address: b.Address}
	if b.Noded {
		open = &internalv1.DialStart{Noded: true}
	}
	return s.dial(ctx, b.Node, b.Namespace, open)
}

// DialService connects to a ready endpoint of a service port.
func (s *Streams) DialService(ctx context.Context, namespace, name string, port int32) (net.Conn, error) {
	b, err := s.Backend(ctx, "services", namespace, name, strconv.Itoa(int(port)))
	if err != nil {
		return nil, err
	}
	return s.DialBackend(ctx, b)
}

// DialPod connects to a port of a pod's address, from the pod's node.
func (s *Streams) DialPod(ctx context.Context, p *corev1.Pod, port int) (net.Conn, error) {
	b, err := reachable(p.Spec.NodeName, p.Status.PodIP, strconv.Itoa(port))
	if err != nil {
		return nil, err
	}
	return s.DialBackend(ctx, b)
}

// podBackend returns a port of a pod's address. An empty port selects the first port that the pod's
// containers declare.
func podBackend(snap *store.Snapshot, namespace, name, port string) (api.Backend, error) {
	p, err := store.Get[*corev1.Pod](snap, api.Key{Resource: "pods", Namespace: namespace, Name: name})
	if err != nil {
		return api.Backend{}, err
	}
	if port == "" {
		for i := range p.Spec.Containers {
			if ports := p.Spec.Containers[i].Ports; len(ports) > 0 {
				port = strconv.Itoa(int(ports[0].ContainerPort))
				break
			}
		}
	}
	if p.Spec.NodeName == "" || p.Status.PodIP == "" {
		return api.Backend{}, apierr.Unavailable("pod %q has no address yet", name)
	}
	if hasEnded(p) {
		return api.Backend{}, errPodState(p, "POD_ENDED", "pod %q has ended, so it has no address", name)
	}
	return reachable(p.Spec.NodeName, p.Status.PodIP, port)
}

// hasEnded reports whether the address in a pod's status may have passed to a pod of another namespace. No NetworkPolicy would stop
// a connection to it, which comes from the node. Without a grace period, only a finalizer holds the object.
func hasEnded(p *corev1.Pod) bool {
	return podstate.Done(p) || ptr.Equal(p.DeletionGracePeriodSeconds, new(int64(0)))
}

// isStale reports whether an endpoint names a pod that no longer has its first address.
func isStale(snap *store.Snapshot, namespace string, e discoveryv1.Endpoint) bool {
	ref := e.TargetRef
	if ref == nil || ref.Kind != "Pod" {
		return false
	}
	p, exists := snap.Lookup(api.Key{Resource: "pods", Namespace: cmp.Or(ref.Namespace, namespace), Name: ref.Name}).(*corev1.Pod)
	return !exists || hasEnded(p) || !slices.Contains(podstate.Addresses(p), e.Addresses[0])
}

// nodeBackend returns noded itself, or another port of the node's address.
func nodeBackend(snap *store.Snapshot, name, port string) (api.Backend, error) {
	n, err := store.Get[*corev1.Node](snap, api.Key{Resource: "nodes", Name: name})
	if err != nil {
		return api.Backend{}, err
	}
	host := ""
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			host = a.Address
			break
		}
	}
	if own := strconv.Itoa(nodedPort); port == "" || port == own {
		host = cmp.Or(host, name)
		return api.Backend{Node: name, Address: net.JoinHostPort(host, own), Noded: true}, nil
	}
	if host == "" {
		return api.Backend{}, apierr.Unavailable("node %q has no address yet", name)
	}
	return reachable(name, host, port)
}

// serviceBackend returns a ready endpoint of a service. It prefers endpoints whose node has a
// session with this member.
func (s *Streams) serviceBackend(snap *store.Snapshot, namespace, name, port string) (api.Backend, error) {
	svc, err := store.Get[*corev1.Service](snap, api.Key{Resource: "services", Namespace: namespace, Name: name})
	if err != nil {
		return api.Backend{}, err
	}
	portName, err := portOf(svc, port)
	if err != nil {
		return api.Backend{}, err
	}
	all, err := endpointsOf(snap, svc, portName)
	if err != nil {
		return api.Backend{}, err
	}
	if len(all) == 0 {
		return api.Backend{}, apierr.Unavailable("no endpoints available for service %q", name)
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	chosen := all[0]
	for _, b := range all {
		if s.connected(b.Node) {
			chosen = b
			break
		}
	}
	if chosen.Node == "" { // not a pod of this cluster: any node may be able to reach the address
		// The node sees the traffic, so it must be one that the administrator trusts with any pod.
		nodes := filter.Slice(s.Nodes.Nodes(), func(name string) bool {
			n, _ := snap.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
			return new(placement.Needs).On(n).Stays()
		})
		if len(nodes) == 0 {
			return api.Backend{}, apierr.Unavailable("no node without a NoExecute taint has a session with this control plane member, "+
				"so it cannot reach service %q", name)
		}
		chosen.Node = nodes[rand.IntN(len(nodes))]
	}
	return chosen, allowed(chosen.Address)
}

// connected reports whether a node has a session with this member. An endpoint without a node
// counts as connected: its node is chosen later.
func (s *Streams) connected(node string) bool {
	return node == "" || s.Nodes.Connected(node)
}

// portOf resolves a service port, given by name or number, to its name.
func portOf(svc *corev1.Service, port string) (string, error) {
	if port == "" && len(svc.Spec.Ports) == 1 {
		return svc.Spec.Ports[0].Name, nil
	}
	n, err := strconv.ParseInt(port, 10, 32)
	if err != nil {
		return port, nil //nolint:nilerr // the port has a name
	}
	for _, p := range svc.Spec.Ports {
		if int64(p.Port) == n {
			return p.Name, nil
		}
	}
	return "", apierr.Unavailable("no service port %d found for service %q", n, svc.Name)
}

// endpointsOf lists the ready endpoints of a port.
func endpointsOf(snap *store.Snapshot, svc *corev1.Service, port string) ([]api.Backend, error) {
	var out []api.Backend
	for r := range snap.EndpointSlices(svc.Namespace, svc.Name) {
		slice, err := store.Get[*discoveryv1.EndpointSlice](snap, r.Key)
		if err != nil {
			return nil, err
		}
		if f := svc.Spec.IPFamilies; len(f) > 1 && len(svc.Spec.Selector) > 0 && string(slice.AddressType) != string(f[0]) {
			continue // the same pods, which may listen only in the primary family
		}
		for _, p := range slice.Ports {
			if p.Port == nil || ptr.Deref(p.Name, "") != port {
				continue
			}
			for _, e := range slice.Endpoints {
				if !ptr.Deref(e.Conditions.Ready, true) || len(e.Addresses) == 0 || isStale(snap, svc.Namespace, e) {
					continue
				}
				b := api.Backend{Address: net.JoinHostPort(e.Addresses[0], strconv.Itoa(int(*p.Port)))}
				if e.NodeName != nil {
					b.Node = *e.NodeName
				}
				out = append(out, b)
			}
		}
	}
	return out, nil
}

// reachable returns the backend at an address and port.
func reachable(node, host, port string) (api.Backend, error) {
	port = cmp.Or(port, "80")
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return api.Backend{}, apierr.InField("port", apierr.BadRequest("port %q: must be a number from 1 to 65535", port))
	}
	b := api.Backend{Node: node, Address: net.JoinHostPort(host, port)}
	return b, allowed(b.Address)
}

// allowed rejects addresses whose meaning depends on the machine, such as loopback: they would
// expose services that listen only on the node itself.
func allowed(address string) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil {
		return apierr.FailedPrecondition(
			fmt.Errorf("address not allowed: %w", err),
			apierr.Violation{Type: "ADDRESS_NOT_ALLOWED", Subject: "addresses/" + address})
	}
	ip := ap.Addr().Unmap()
	if ip.IsLoopback() || ip.IsUnspecified() || ip.IsLinkLocalUnicast() || ip.IsMulticast() {
		return apierr.FailedPrecondition(
			errors.New("address not allowed"),
			apierr.Violation{Type: "ADDRESS_NOT_ALLOWED", Subject: "addresses/" + address})
	}
	return nil
}
