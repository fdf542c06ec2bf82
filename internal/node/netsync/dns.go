package netsync

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/network"
)

// startDNS starts the node's DNS server once its address is known. If the server runs, startDNS updates its upstreams.
func (s *Syncer) startDNS(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dns != nil {
		s.cfg.setUpstreams(s.dns) // DHCP may have changed the node's resolvers
		s.dns.SetDomains(s.view.DNSForward())
		return
	}
	listen := s.dnsListenLocked()
	if listen == nil {
		return
	}
	server, err := dns.Open(dns.Config{
		Domain:  s.cluster.Domain,
		Listen:  listen,
		Metrics: s.queries,
		Searches: func(client netip.Addr, namespace string) bool {
			return slices.Contains(s.searchedBy(client), namespace)
		},
		Namespace: func(client netip.Addr) string { return cmp.Or(s.searchedBy(client)...) },
		Internal:  s.resolvers.isInternal,
	})
	if err != nil {
		s.cfg.Log.Error("start DNS server failed", "err", err)
		s.netChanged.Retry()
		return
	}
	s.cfg.setUpstreams(server)
	server.SetDomains(s.view.DNSForward())
	server.SetRecords(s.view.Records())
	s.dns = server
	s.resolvers.node.Store(server)
	s.group.Go(func() {
		if err := server.Run(ctx); err != nil {
			s.cfg.Log.Error("DNS server stopped", "err", err)
			s.mu.Lock()
			s.dns = nil
			s.mu.Unlock()
			s.netChanged.Retry()
		}
	})
}

// searchedBy returns the namespaces that a client searches, its own first. Only the first query after a change takes the lock, so a
// pod's queries cannot hold up the node's rules.
func (s *Syncer) searchedBy(client netip.Addr) []string {
	all := s.searched.Load()
	if all == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.searched.Load() == nil {
			s.searched.Store(new(s.view.Searches(s.addresses, s.dnsAddressesLocked(), s.cluster.Domain)))
		}
		all = s.searched.Load()
	}
	return (*all)[client]
}

// outdateNamesLocked drops what the DNS servers have derived from the view and the attached pods.
func (s *Syncer) outdateNamesLocked() {
	s.searched.Store(nil)
	s.networks.Store(nil)
}

// dnsAddressesLocked returns the address of the cluster's DNS server, or nil until it is known.
func (s *Syncer) dnsAddressesLocked() []netip.Addr {
	if a, err := netip.ParseAddr(s.cluster.DNS); err == nil {
		return []netip.Addr{a}
	}
	return nil
}

func (s *Syncer) dnsListenLocked() (out []netip.AddrPort) {
	for _, a := range s.dnsAddressesLocked() {
		out = append(out, netip.AddrPortFrom(a, cmp.Or(s.cfg.DNSPort, 53)))
	}
	return out
}

// nodeResolvConf reads the node's own resolv.conf; the result is empty if it cannot be read.
func (c *Config) nodeResolvConf() dns.ResolvConf {
	f, err := os.Open(c.ResolvConf)
	if err != nil {
		c.Log.Warn("read the node's resolv.conf failed", "err", err)
		return dns.ResolvConf{}
	}
	defer f.Close()
	conf, err := dns.ParseResolvConf(f)
	if err != nil {
		c.Log.Warn("read the node's resolv.conf failed", "err", err)
	}
	return conf
}

// setUpstreams gives the server its resolvers. The server ignores its own address among them.
func (c *Config) setUpstreams(server *dns.Server) {
	upstreams := c.upstreams()
	var err error
	if own := server.SetUpstreams(upstreams); len(own) > 0 && len(own) == len(upstreams) {
		err = fmt.Errorf("the only resolver %v is the cluster's DNS itself: set dns-upstream in noded.yaml, and restart noded", own)
	}
	faults.Set(c.Log, "pods cannot resolve names outside the cluster", err)
}

// upstreams returns the resolvers for names outside the cluster.
func (c *Config) upstreams() []netip.AddrPort {
	if len(c.Upstreams) > 0 {
		return c.Upstreams
	}
	return c.nodeResolvConf().Resolvers()
}

// ResolvConf returns a pod's resolv.conf, and warnings about entries that were dropped.
func (s *Syncer) ResolvConf(pod *corev1.Pod) (string, []string) {
	s.mu.Lock()
	cfg := dns.PodConfig{Policy: dns.Policy(pod.Spec.DNSPolicy), HostNetwork: pod.Spec.HostNetwork,
		Namespace: pod.Namespace, Domain: s.cluster.Domain, Servers: s.dnsAddressesLocked(), IngressZone: s.view.IngressZone()}
	usesOwnServer := hasResolver(s.view, pod)
	s.mu.Unlock()
	if c := pod.Spec.DNSConfig; c != nil {
		cfg.Nameservers = c.Nameservers
		cfg.Searches = c.Searches
		for _, o := range c.Options {
			cfg.Options = append(cfg.Options, dns.Option{Name: o.Name, Value: o.Value})
		}
	}
	if usesOwnServer {
		conf, warnings := dns.ForContainer(network.ResolverAddress(), cfg, s.cfg.nodeResolvConf())
		return conf.String(), warnings
	}
	conf, warnings := dns.ForPod(cfg, s.cfg.nodeResolvConf())
	return conf.String(), warnings
}

// Domain returns the cluster domain.
func (s *Syncer) Domain() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cluster.Domain
}
