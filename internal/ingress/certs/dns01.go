package certs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/libdns/cloudflare"
	"github.com/mholt/acmez/v3/acme"
	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	providerSecret = routing.Namespace + "/" + routing.DNSProviderSecret
	// challengeLabel begins the name of each record that Wherry adds. So nobody who controls a CNAME can make Wherry
	// add a value to a record with another purpose, such as a DKIM key.
	challengeLabel = "_acme-challenge."
	maxCNAMEs      = 8
)

// providers returns an empty libdns provider for each value of the key "provider". The Secret's keys other than provider,
// zones, domains and nameservers are the provider's fields, by their names in JSON.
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
		if key != "provider" && key != "zones" && key != "domains" && key != "nameservers" {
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

func listOfNames(text string) []string {
	names := list(text)
	for i, name := range names {
		names[i] = canonical(name)
	}
	return names
}

// zoneOf returns the provider's zone that contains name, or "". The zones are configured, because a resolver at home may
// have a zone of its own in front of the public one.
func zoneOf(name string, secret map[string]string) string {
	return domainOf(canonical(name), listOfNames(secret["zones"]))
}

// usesDNS01 reports whether the administrator has named a domain that contains a managed name. For other names no CNAME
// is followed: anybody can point the CNAME of a foreign name into the provider's zones.
func usesDNS01(name string, secret map[string]string) bool {
	if domains := listOfNames(secret["domains"]); len(domains) > 0 {
		return domainOf(name, domains) != ""
	}
	return zoneOf(name, secret) != ""
}

// dnsSolver is the acmez.Solver for one DNS-01 order.
type dnsSolver struct {
	orderer  *orderer
	secret   map[string]string
	servers  nameservers
	provider certmagic.DNSProvider
	record   record // locate sets its Zone and Name, and Present the rest
	added    bool   // the provider has confirmed the record
}

func newDNSSolver(o *orderer, name string, secret map[string]string) (*dnsSolver, error) {
	servers := nameservers{resolver: o.resolver, port: o.dnsPort, timeout: o.dnsTimeout, lookup: o.cnameLookup}
	for _, server := range list(secret["nameservers"]) {
		servers.configured = append(servers.configured, nameserver{name: server})
	}
	provider, err := newProvider(secret)
	return &dnsSolver{orderer: o, secret: secret, servers: servers, provider: provider, record: record{Order: name}}, err
}

// locate finds the name at which the ACME server will look for the record. Its error names the remedy.
func (s *dnsSolver) locate(ctx context.Context) error {
	first := challengeLabel + strings.TrimPrefix(s.record.Order, "*.")
	last, err := s.follow(ctx, dns.Fqdn(first))
	zone := zoneOf(last, s.secret)
	switch {
	case err != nil:
	case zone != "" && strings.HasPrefix(last, challengeLabel) && !strings.Contains(last, `\`): // an escaped dot ends no label
		s.record.Zone = dns.Fqdn(zone)
		s.record.Name = last
		return nil
	case canonical(last) == first:
		err = fmt.Errorf("%s has no CNAME", first)
	default:
		err = fmt.Errorf("the CNAME %s leads to %s", first, canonical(last))
	}
	// The Event goes to a tenant, so it does not list the zones.
	return fmt.Errorf("%w. For DNS-01, %s must be a CNAME for a name that begins with %s and is in a zone under the key zones of the "+
		"Secret %s", err, first, canonical(challengeLabel), providerSecret)
}

// follow returns the end of the chain of CNAMEs that begins at name.
func (s *dnsSolver) follow(ctx context.Context, name string) (string, error) {
	for range maxCNAMEs + 1 {
		target, err := s.servers.cname(ctx, name)
		writable := zoneOf(name, s.secret) != ""
		switch {
		case err != nil && !writable:
			return "", err
		case err != nil: // a router that blocks DNS must not stop the orders that need no CNAME
			s.orderer.Log.Warn("look up CNAME failed", "record", name, "err", err)
			return name, nil
		case target == "":
			return name, nil
		case writable && s.fromWildcard(ctx, name, target): // the challenge's record will hide the wildcard's CNAME
			return name, nil
		}
		name = target
	}
	return "", fmt.Errorf("the CNAMEs form a loop, or a chain of more than %d", maxCNAMEs)
}

// fromWildcard reports whether the CNAME of a name comes from a wildcard, over which a record at that name takes precedence.
func (s *dnsSolver) fromWildcard(ctx context.Context, name, target string) bool {
	_, parent, _ := strings.Cut(name, ".")
	sibling, err := s.servers.cname(ctx, "_wherry-probe."+parent)
	return err == nil && sibling == target
}

// Present notes the record in the ledger first, so that any replica can remove it after a crash.
func (s *dnsSolver) Present(ctx context.Context, c acme.Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r := s.record
	r.Value = c.DNS01KeyAuthorization()
	r.At = time.Now().Truncate(time.Second)
	var known bool
	if err := s.orderer.holding(ctx, func(l *ledger) { known = l.note(r) }); err != nil {
		return fmt.Errorf("note the record in the Secret %s: %w", ledgerSecret, err)
	}
	s.record = r
	s.added = false
	if known { // the ACME server has repeated a challenge, and a provider may refuse a duplicate
		if _, err := s.provider.DeleteRecords(ctx, r.Zone, r.libdns()); err != nil {
			return fmt.Errorf("delete a record from the zone %s: %w", r.Zone, err)
		}
	}
	if _, err := s.provider.AppendRecords(ctx, r.Zone, r.libdns()); err != nil {
		return fmt.Errorf("add a record to the zone %s: %w", r.Zone, err)
	}
	s.added = true
	return nil
}

// CleanUp gets a context that never ends. It logs its error, since certmagic's log is discarded. A record that it leaves
// in the ledger is swept later.
func (s *dnsSolver) CleanUp(ctx context.Context, _ acme.Challenge) error {
	r := s.record
	if r.Value == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cleanUpTimeout)
	defer cancel()
	deleted, err := s.provider.DeleteRecords(ctx, r.Zone, r.libdns())
	if err == nil && s.added && len(deleted) == 0 { // Cloudflare's provider drops the error of its search
		err = errors.New("the provider has not found the record")
	}
	if err == nil {
		err = s.orderer.holding(ctx, func(l *ledger) { l.forget(r) })
	}
	if err != nil {
		s.orderer.Log.Warn("delete DNS record failed", "record", r.Name, "err", err)
	}
	return nil
}

// Wait waits until all authoritative servers have the record. If they cannot confirm it in time, the order continues:
// a router may block DNS to the Internet, while the ACME server sees the record.
func (s *dnsSolver) Wait(ctx context.Context, _ acme.Challenge) error {
	limited, cancel := context.WithTimeout(ctx, s.orderer.propagation)
	defer cancel()
	var pending []nameserver
	for {
		var err error
		if len(pending) == 0 {
			pending, err = s.servers.authoritative(limited, s.record.Zone)
		}
		pending = slices.DeleteFunc(pending, func(server nameserver) bool {
			missing := s.confirm(limited, server)
			err = errors.Join(err, missing)
			return missing == nil
		})
		if err == nil {
			return nil
		}
		if !wake.Sleep(limited, s.orderer.poll) {
			s.orderer.Log.Warn("confirm DNS record failed", "record", s.record.Name, "err", err)
			return ctx.Err()
		}
	}
}

func (s *dnsSolver) confirm(ctx context.Context, server nameserver) error {
	answer, err := s.servers.ask(ctx, server, s.record.Name, dns.TypeTXT)
	if err != nil {
		return err
	}
	for _, rr := range answer.Answer {
		if txt, ok := rr.(*dns.TXT); ok && strings.Join(txt.Txt, "") == s.record.Value {
			return nil
		}
	}
	return fmt.Errorf("%s lacks the record", server.name)
}
