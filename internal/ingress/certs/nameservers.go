package certs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// nameserver is a DNS server. Without addresses, its name is resolved.
type nameserver struct {
	name      string // HOST or HOST:PORT
	addresses []string
}

// nameservers asks authoritative servers. It follows the delegations from the top-level domain down, so that the local
// resolver's view of a zone does not matter. Names are in lower case and end with a dot.
type nameservers struct {
	resolver   *net.Resolver
	port       string
	timeout    time.Duration // of each query
	lookup     time.Duration // limits each of the three lookups of cname
	configured []nameserver  // instead of a zone's delegation
}

// topLevel returns the top-level domain of a name, and its servers.
func (n nameservers) topLevel(ctx context.Context, name string) (domain string, servers []nameserver, err error) {
	labels := dns.SplitDomainName(name)
	if len(labels) == 0 {
		return "", nil, errors.New("the root has no top-level domain")
	}
	domain = dns.Fqdn(labels[len(labels)-1])
	top, err := n.resolver.LookupNS(ctx, domain)
	for _, ns := range top {
		servers = append(servers, nameserver{name: ns.Host})
	}
	return domain, servers, err
}

// authoritative returns at least one server of a zone.
func (n nameservers) authoritative(ctx context.Context, zone string) ([]nameserver, error) {
	if len(n.configured) > 0 {
		return slices.Clone(n.configured), nil
	}
	at, servers, err := n.topLevel(ctx, zone)
	if err != nil {
		return nil, err
	}
	for at != zone {
		answer, err := n.askAny(ctx, servers, zone, dns.TypeNS)
		if err != nil {
			return nil, err
		}
		at, servers = delegation(answer, at, zone)
		if len(servers) == 0 {
			return nil, fmt.Errorf("found no delegation of %s; set the key nameservers in the Secret %s", zone, providerSecret)
		}
	}
	return servers, nil
}

// cname returns the target of a name's CNAME, or "" if it has none. It asks the configured servers, then the servers of the
// name's delegation, and the local resolver last, since a router may block DNS to the Internet.
func (n nameservers) cname(ctx context.Context, name string) (string, error) {
	if target, err := n.cnameFrom(ctx, ".", n.configured, name); err == nil {
		return target, nil
	}
	at, servers, delegationErr := n.topLevel(ctx, name)
	if delegationErr == nil {
		var target string
		target, delegationErr = n.cnameFrom(ctx, at, servers, name)
		if delegationErr == nil {
			return target, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, n.lookup)
	defer cancel()
	target, err := n.resolver.LookupCNAME(ctx, name)
	if err != nil { // also "not found", which may be true only of the local view
		return "", fmt.Errorf("look up the CNAME of %s: %w", canonical(name), delegationErr)
	}
	target = dns.CanonicalName(target)
	if target == name {
		return "", nil
	}
	return target, nil
}

// cnameFrom begins at the servers of the zone at. Each delegation leads to a longer part of name, so the loop ends.
func (n nameservers) cnameFrom(ctx context.Context, at string, servers []nameserver, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, n.lookup)
	defer cancel()
	for {
		answer, err := n.askAny(ctx, servers, name, dns.TypeCNAME)
		if err != nil {
			return "", err
		}
		for _, rr := range answer.Answer {
			if cname, ok := rr.(*dns.CNAME); ok && dns.CanonicalName(cname.Hdr.Name) == name {
				return dns.CanonicalName(cname.Target), nil
			}
		}
		if answer.Authoritative {
			return "", nil
		}
		at, servers = delegation(answer, at, name)
	}
}

// delegation returns the zone and the servers that an answer names, if that zone is below parent and contains zone.
func delegation(answer *dns.Msg, parent, zone string) (child string, servers []nameserver) {
	for _, rr := range slices.Concat(answer.Answer, answer.Ns) {
		ns, ok := rr.(*dns.NS)
		owner := dns.CanonicalName(rr.Header().Name)
		leadsTowardsZone := len(owner) > len(parent) && dns.IsSubDomain(owner, zone)
		isSecondZone := child != "" && owner != child
		if !ok || !leadsTowardsZone || isSecondZone {
			continue
		}
		server := nameserver{name: ns.Ns}
		for _, glue := range answer.Extra {
			h := glue.Header()
			isAddress := h.Rrtype == dns.TypeA || h.Rrtype == dns.TypeAAAA
			if isAddress && strings.EqualFold(h.Name, ns.Ns) {
				server.addresses = append(server.addresses, dns.Field(glue, 1))
			}
		}
		child = owner
		servers = append(servers, server)
	}
	return child, servers
}

// askAny returns the first answer from one of the servers.
func (n nameservers) askAny(ctx context.Context, servers []nameserver, name string, qtype uint16) (answer *dns.Msg, err error) {
	err = errors.New("found no authoritative server")
	for _, server := range servers {
		if answer, err = n.ask(ctx, server, name, qtype); err == nil {
			break
		}
	}
	return answer, err
}

// ask returns the first answer from one of the server's addresses.
func (n nameservers) ask(ctx context.Context, server nameserver, name string, qtype uint16) (answer *dns.Msg, err error) {
	host, port := splitPort(server.name, n.port)
	addresses := server.addresses
	if len(addresses) == 0 {
		if addresses, err = n.resolver.LookupHost(ctx, host); err != nil {
			return nil, err
		}
	}
	query := new(dns.Msg).SetQuestion(name, qtype).SetEdns0(1232, false)
	query.RecursionDesired = false
	for _, address := range addresses {
		address = net.JoinHostPort(address, port)
		if answer, _, err = (&dns.Client{Timeout: n.timeout}).ExchangeContext(ctx, query, address); err == nil && answer.Truncated {
			answer, _, err = (&dns.Client{Net: "tcp", Timeout: n.timeout}).ExchangeContext(ctx, query, address)
		}
		if err == nil && answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
			err = fmt.Errorf("%s answers %s", server.name, dns.RcodeToString[answer.Rcode])
		}
		if err == nil {
			break
		}
	}
	return answer, err
}

func splitPort(address, defaultPort string) (host, port string) {
	if host, port, err := net.SplitHostPort(address); err == nil {
		return host, port
	}
	return address, defaultPort
}
