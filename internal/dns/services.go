package dns

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// maxSRV is more SRV records than fit into a message, so an answer that stops there is marked as truncated.
const maxSRV = dns.MaxMsgSize / 28

// services answers names below svc. rest holds the namespace, the service name and any labels
// before it.
func (z *zone) services(rest []string) result {
	switch {
	case len(rest) == 0:
		return nodata()
	case len(rest) == 1:
		if z.r.hasNamespace(rest[0]) {
			return nodata()
		}
		return nxdomain()
	case len(rest) > 4:
		return nxdomain()
	}
	s := z.visible(rest[0], rest[1])
	if s == nil {
		return nxdomain()
	}
	if s.externalName != "" {
		return z.external(s, rest[2:])
	}
	switch len(rest) {
	case 2:
		return z.service(s)
	case 3:
		return z.host(s, rest[2])
	}
	proto, ok := strings.CutPrefix(rest[2], "_")
	port, ok2 := strings.CutPrefix(rest[3], "_")
	if !ok || !ok2 {
		return nxdomain()
	}
	return z.srv(s, func(p Port) bool { return p.Name == port && p.Protocol == proto })
}

// visible returns a service, or nil if it does not exist for this client.
func (z *zone) visible(namespace, name string) *service {
	s := z.r.service(namespace, name)
	if s == nil || !s.private || z.chased || z.searches(namespace) {
		return s
	}
	return nil
}

func (z *zone) searches(namespace string) bool {
	return z.cfg.Searches != nil && z.cfg.Searches(z.from, namespace)
}

// service answers the service's own name.
func (z *zone) service(s *service) result {
	if !s.exists() {
		return nxdomain()
	}
	switch z.qtype {
	case dns.TypeSRV:
		r := z.srv(s, func(Port) bool { return true })
		r.rcode = dns.RcodeSuccess // the name exists, with or without ports
		return r
	case dns.TypeA, dns.TypeAAAA, dns.TypeANY:
		return result{answer: z.addresses(z.name, s.addresses.unpack())}
	}
	return nodata()
}

// host answers HOST.service. _proto.service exists if the service has a named port with that
// protocol.
func (z *zone) host(s *service, name string) result {
	if proto, ok := strings.CutPrefix(name, "_"); ok {
		if s.has(func(p Port) bool { return p.Name != "" && p.Protocol == proto }) {
			return nodata()
		}
		return nxdomain()
	}
	h := s.host(name)
	if h == "" {
		return nxdomain()
	}
	return result{answer: z.addresses(z.name, h.unpack())}
}

// srv answers with the ports of s that want accepts; for a headless service, with the ports of each
// endpoint. If no port matches, the name does not exist.
func (z *zone) srv(s *service, want func(Port) bool) result {
	if !s.has(want) {
		return nxdomain()
	}
	if z.qtype != dns.TypeSRV && z.qtype != dns.TypeANY {
		return nodata()
	}
	var out result
	add := func(target string, p Port) {
		out.answer = append(out.answer, &dns.SRV{Hdr: z.header(z.name, dns.TypeSRV), Port: p.Port, Target: target})
	}
	if !s.headless {
		target := s.below() + "." + z.domain
		for _, p := range selectPorts(want, maxSRV, s.ports) {
			add(target, p)
		}
		out.extra = z.glue(target, s.addresses.unpack())
	} else {
		z.hostPorts(s, want, add, &out)
	}
	weight := uint16(max(1, 100/len(out.answer)))
	for _, rr := range out.answer {
		rr.(*dns.SRV).Weight = weight
	}
	out.answer = rotate(out.answer, z.turn)
	return out
}

// hostPorts adds each host once per port number, together with its addresses.
func (z *zone) hostPorts(s *service, want func(Port) bool, add func(string, Port), out *result) {
	for _, h := range s.hosts {
		target := h.name + "." + s.below() + "." + z.domain
		ports := selectPorts(want, maxSRV-len(out.answer), h.ports...)
		for _, p := range ports {
			add(target, p)
		}
		if len(ports) > 0 {
			out.extra = append(out.extra, z.glue(target, h.addresses.unpack())...)
		}
	}
}

// selectPorts returns up to limit different ports that want accepts.
func selectPorts(want func(Port) bool, limit int, lists ...[]Port) (out []Port) {
	seen := map[Port]bool{}
	for _, list := range lists {
		for _, p := range list {
			if len(out) == limit {
				return out
			}
			if want(p) && !seen[p] {
				seen[p] = true
				out = append(out, p)
			}
		}
	}
	return out
}

// has reports whether want accepts a port of the service or, if it is headless, of one of its
// endpoints.
func (s *service) has(want func(Port) bool) bool {
	return slices.ContainsFunc(s.ports, want) ||
		slices.ContainsFunc(s.hosts, func(h host) bool { return len(selectPorts(want, 1, h.ports...)) > 0 })
}

// external answers a service of type ExternalName.
func (z *zone) external(s *service, before []string) result {
	if len(before) > 0 {
		return nxdomain()
	}
	switch z.qtype {
	case dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeANY:
	default:
		return nodata()
	}
	target := dns.Fqdn(s.externalName)
	out := result{answer: []dns.RR{&dns.CNAME{Hdr: z.header(z.name, dns.TypeCNAME), Target: target}}}
	_, err := netip.ParseAddr(strings.TrimSuffix(target, "."))
	if isIP := err == nil; !isIP && isAddressType(z.qtype) {
		out.chase = target
	}
	return out
}
