package netsync

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/netview"
)

// resolvers runs a DNS server in the network namespace of each attached pod of a Compose project.
type resolvers struct {
	// networks returns the networks of a pod.
	networks func(uid string) []*dns.Network
	log      *slog.Logger
	node     atomic.Pointer[dns.Server]

	mu   sync.Mutex
	pods map[string]*resolver // all attached pods, by UID
}

// resolver is an attached pod, with its DNS server if it has one.
type resolver struct {
	network.Pod
	internal atomic.Bool

	mu       sync.Mutex
	detached bool
	stop     func() // nil while no server runs
}

// add notes an attached pod.
func (r *resolvers) add(p network.Pod) {
	if old := r.get(p.ID); old != nil && slices.Equal(old.Addresses, p.Addresses) {
		return
	}
	r.remove(p.ID)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pods[p.ID] = &resolver{Pod: p}
}

func (r *resolvers) get(uid string) *resolver {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pods[uid]
}

// start starts the server of a pod, unless it runs already or the pod is not attached. The server runs until remove.
func (r *resolvers) start(ctx context.Context, pod *corev1.Pod) error {
	p := r.get(string(pod.UID))
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stop != nil || p.detached || len(p.Addresses) == 0 {
		return nil
	}
	container := projects.ContainerOf(pod)
	p.internal.Store(container.Internal)
	udp, tcp, err := network.ListenResolver(ctx, p.NetNS)
	if err != nil {
		return err
	}
	server := dns.NewEmbedded(dns.EmbeddedConfig{
		Client:    p.Addresses[0],
		Networks:  func() []*dns.Network { return r.networks(p.ID) },
		Links:     container.Links,
		Node:      r.node.Load,
		Upstreams: ownUpstreams(pod),
		Dial:      p.dial,
	})
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := server.Run(ctx, udp, tcp); err != nil && ctx.Err() == nil {
			r.log.Error("DNS server of a container stopped", "pod", pod.Namespace+"/"+pod.Name, "err", err)
		}
	})
	p.stop = func() {
		cancel()
		serving.Wait()
	}
	return nil
}

// ownUpstreams returns the servers in a service's key dns.
func ownUpstreams(pod *corev1.Pod) []netip.AddrPort {
	if pod.Spec.DNSConfig == nil {
		return nil
	}
	all := dns.ResolvConf{Nameservers: pod.Spec.DNSConfig.Nameservers}.Resolvers()
	return filter.Slice(all, func(server netip.AddrPort) bool { return server.Addr() != network.ResolverAddress() })
}

// dial connects from the pod's network namespace, so the pod's policies and its VPN apply.
func (p *resolver) dial(ctx context.Context, protocol string, to netip.AddrPort) (net.Conn, error) {
	return netns.Dialer(p.NetNS).DialContext(ctx, protocol, to.String())
}

// remove stops the server of a pod. Its sockets would keep the network namespace alive.
func (r *resolvers) remove(uid string) {
	r.mu.Lock()
	p := r.pods[uid]
	delete(r.pods, uid)
	r.mu.Unlock()
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.detached = true
	if p.stop != nil {
		p.stop()
	}
}

func (r *resolvers) removeAll() {
	r.mu.Lock()
	uids := slices.Collect(maps.Keys(r.pods))
	r.mu.Unlock()
	for _, uid := range uids {
		r.remove(uid)
	}
}

// isInternal implements dns.Config.Internal.
func (r *resolvers) isInternal(client netip.Addr) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.pods {
		if p.internal.Load() && slices.Contains(p.Addresses, client) {
			return true
		}
	}
	return false
}

// hasResolver reports whether a pod gets a DNS server of its own. Any user can annotate a pod, and the server's own upstreams
// are outside the namespace's share of the node's server.
func hasResolver(view *netview.View, pod *corev1.Pod) bool {
	return projects.IsContainer(pod) && !pod.Spec.HostNetwork && view.HoldsProject(pod.Namespace)
}

// startResolvers starts the missing servers of the pods that want selects by their UID.
func (s *Syncer) startResolvers(ctx context.Context, want func(uid string) bool) (failed error) {
	s.mu.Lock()
	pods := filter.Slice(slices.Collect(s.view.Pods()), func(pod *corev1.Pod) bool { return hasResolver(s.view, pod) })
	s.mu.Unlock()
	for _, pod := range pods {
		if want(string(pod.UID)) {
			failed = errors.Join(failed, s.resolvers.start(ctx, pod))
		}
	}
	return failed
}

// composeNetworks returns the networks of a pod. As in searchedBy, only the first query after a change takes the lock.
func (s *Syncer) composeNetworks(uid string) []*dns.Network {
	if all := s.networks.Load(); all != nil {
		return (*all)[uid]
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.networks.Load() == nil {
		var containers []netview.Container
		for pod := range s.view.Pods() {
			if addresses := s.addresses[string(pod.UID)]; hasResolver(s.view, pod) && len(addresses) > 0 {
				containers = append(containers, describeContainer(s.cfg.Instances, pod, addresses))
			}
		}
		s.networks.Store(new(s.view.ComposeNetworks(containers)))
	}
	return (*s.networks.Load())[uid]
}

func describeContainer(store *instances.Store, pod *corev1.Pod, addresses []netip.Addr) netview.Container {
	c := netview.Container{Pod: pod, Addresses: addresses, Name: pod.Name, Hostname: store.Hostname(pod)}
	if own, held := store.Of(pod); held {
		settings := projects.ContainerOf(pod)
		c.Name = cmp.Or(settings.Name, settings.Prefix+strconv.Itoa(own.Number))
	}
	return c
}
