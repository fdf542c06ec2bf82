package certs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"
	"github.com/mholt/acmez/v3/acme"
	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const providerSecret = routing.Namespace + "/" + routing.DNSProviderSecret

// providers returns an empty libdns provider for each value of the key "provider". The Secret's keys other than provider,
// zones and nameservers are the provider's fields, by their names in JSON.
func providers() map[string]certmagic.DNSProvider {
	return map[string]certmagic.DNSProvider{
		"cloudflare": &cloudflare.Provider{},
		"rfc2136":    &rfc2136{},
	}
}

func newProvider(secret map[string]string) (certmagic.DNSProvider, error) {
	name := strings.TrimSpace(secret["provider"])
	provider, ok := providers()[name]
	if !ok {
		return nil, fmt.Errorf("unsupported provider %q; supported: %s", name, strings.Join(slices.Sorted(maps.Keys(providers())), ", "))
	}
	fields := map[string]string{}
	for key, value := range secret {
		if key != "provider" && key != "zones" && key != "nameservers" {
			fields[key] = strings.TrimSpace(value)
		}
	}
	data, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(provider); err != nil {
		return nil, fmt.Errorf("provider %s: %w", name, err)
	}
	return provider, nil
}

func list(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// zoneOf returns the provider's zone that contains name, or "". The zones are configured, because a resolver at home may
// have a zone of its own in front of the public one.
func zoneOf(name string, secret map[string]string) string {
	zones := list(secret["zones"])
	for i, zone := range zones {
		zones[i] = canonical(zone)
	}
	return domainOf(name, zones)
}

// dnsSolver is the acmez.Solver for one DNS-01 order.
type dnsSolver struct {
	*Store
	provider certmagic.DNSProvider
	zone     string   // with a final dot
	servers  []string // configured instead of the zone's delegation
}

func newDNSSolver(s *Store, zone string, secret map[string]string) (*dnsSolver, error) {
	provider, err := newProvider(secret)
	return &dnsSolver{s, provider, dns.Fqdn(zone), list(secret["nameservers"])}, err
}

func (s *dnsSolver) record(c acme.Challenge) []libdns.Record {
	name := libdns.RelativeName(dns.Fqdn(c.DNS01TXTRecordName()), s.zone)
	return []libdns.Record{libdns.TXT{Name: name, TTL: time.Minute, Text: c.DNS01KeyAuthorization()}}
}

func (s *dnsSolver) Present(ctx context.Context, c acme.Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := s.provider.AppendRecords(ctx, s.zone, s.record(c)); err != nil {
		return fmt.Errorf("add a record to the zone %s: %w", s.zone, err)
	}
	return nil
}

// CleanUp gets a context that never ends. It logs its error, since certmagic's log is discarded.
func (s *dnsSolver) CleanUp(ctx context.Context, c acme.Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, cleanUpTimeout)
	defer cancel()
	if _, err := s.provider.DeleteRecords(ctx, s.zone, s.record(c)); err != nil {
		s.Log.Warn("delete DNS record failed", "record", c.DNS01TXTRecordName(), "err", err)
	}
	return nil
}

// Wait waits until all authoritative servers have the record. If they cannot confirm it in time, the order continues:
// a router may block DNS to the Internet, while the ACME server sees the record.
func (s *dnsSolver) Wait(ctx context.Context, c acme.Challenge) error {
	limited, cancel := context.WithTimeout(ctx, s.propagation)
	defer cancel()
	var pending []nameserver
	for {
		var err error
		if len(pending) == 0 {
			pending, err = s.authoritative(limited)
		}
		pending = slices.DeleteFunc(pending, func(server nameserver) bool {
			missing := s.confirm(limited, server, c)
			err = errors.Join(err, missing)
			return missing == nil
		})
		if err == nil {
			return nil
		}
		if !wake.Sleep(limited, s.poll) {
			s.Log.Warn("confirm DNS record failed", "record", c.DNS01TXTRecordName(), "err", err)
			return ctx.Err()
		}
	}
}

func (s *dnsSolver) confirm(ctx context.Context, server nameserver, c acme.Challenge) error {
	answer, err := s.ask(ctx, server, dns.Fqdn(c.DNS01TXTRecordName()), dns.TypeTXT)
	if err != nil {
		return err
	}
	for _, rr := range answer.Answer {
		if txt, ok := rr.(*dns.TXT); ok && strings.Join(txt.Txt, "") == c.DNS01KeyAuthorization() {
			return nil
		}
	}
	return fmt.Errorf("%s lacks the record", server.name)
}

// nameserver is a DNS server. Without addresses, its name is resolved.
type nameserver struct {
	name      string // HOST or HOST:PORT
	addresses []string
}

// authoritative returns at least one server. It follows the delegations from the top-level domain down, so that the
// local resolver's view of the zone does not matter.
func (s *dnsSolver) authoritative(ctx context.Context) (servers []nameserver, err error) {
	for _, name := range s.servers {
		servers = append(servers, nameserver{name: name})
	}
	if len(servers) > 0 {
		return servers, nil
	}
	labels := dns.SplitDomainName(s.zone)
	at := dns.Fqdn(labels[len(labels)-1])
	top, err := s.resolver.LookupNS(ctx, at)
	if err != nil {
		return nil, err
	}
	for _, ns := range top {
		servers = append(servers, nameserver{name: ns.Host})
	}
	for at != s.zone {
		var answer *dns.Msg
		for _, server := range servers {
			if answer, err = s.ask(ctx, server, s.zone, dns.TypeNS); err == nil {
				break
			}
		}
		if err != nil {
			return nil, err
		}
		at, servers = delegation(answer, at, s.zone)
		if len(servers) == 0 {
			return nil, fmt.Errorf("found no delegation of %s; set the key nameservers in the Secret %s", s.zone, providerSecret)
		}
	}
	return servers, nil
}

// delegation returns the zone and the servers that an answer names, if that zone is below parent and contains zone.
func delegation(answer *dns.Msg, parent, zone string) (child string, servers []nameserver) {
	for _, rr := range slices.Concat(answer.Answer, answer.Ns) {
		ns, ok := rr.(*dns.NS)
		owner := dns.CanonicalName(rr.Header().Name)
		if !ok || len(owner) <= len(parent) || !dns.IsSubDomain(owner, zone) || child != "" && owner != child {
			continue
		}
		server := nameserver{name: ns.Ns}
		for _, glue := range answer.Extra {
			if h := glue.Header(); strings.EqualFold(h.Name, ns.Ns) && (h.Rrtype == dns.TypeA || h.Rrtype == dns.TypeAAAA) {
				server.addresses = append(server.addresses, dns.Field(glue, 1))
			}
		}
		child = owner
		servers = append(servers, server)
	}
	return child, servers
}

// ask returns the first answer from one of the server's addresses.
func (s *dnsSolver) ask(ctx context.Context, server nameserver, name string, qtype uint16) (answer *dns.Msg, err error) {
	host, port := splitPort(server.name, s.dnsPort)
	addresses := server.addresses
	if len(addresses) == 0 {
		if addresses, err = s.resolver.LookupHost(ctx, host); err != nil {
			return nil, err
		}
	}
	query := new(dns.Msg).SetQuestion(name, qtype).SetEdns0(1232, false)
	query.RecursionDesired = false
	for _, address := range addresses {
		address = net.JoinHostPort(address, port)
		if answer, _, err = new(dns.Client).ExchangeContext(ctx, query, address); err == nil && answer.Truncated {
			answer, _, err = (&dns.Client{Net: "tcp"}).ExchangeContext(ctx, query, address)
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
