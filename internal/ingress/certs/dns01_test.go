package certs

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

// shared is a target for the CNAMEs of several names.
const shared = "_acme-challenge.shared." + zone

func (b *bed) withProvider(domains string) routing.ACME {
	options := b.options
	options.DNS = map[string]string{
		"provider": "rfc2136", "zones": zone, "domains": domains, "server": b.dns.address(primary), "key_name": "acme", "key": tsigKey,
	}
	return options
}

func (b *bed) ledger() ledger { return decodeLedger(b.api.get(ledgerSecret)) }

// hasValues waits until the DNS has only these TXT values, and the ledger has no records.
func (b *bed) hasValues(want ...string) {
	b.Helper()
	testkit.Eventually(b, patience, func() error {
		if got, noted := b.dns.values(), b.ledger().Records; !slices.Equal(got, want) || len(noted) > 0 {
			return fmt.Errorf("the DNS has the values %q, want %q; the ledger has %v", got, want, noted)
		}
		return nil
	})
}

// awaitValues waits until the DNS has so many TXT values.
func (b *bed) awaitValues(count int) {
	b.Helper()
	testkit.Eventually(b, patience, func() error {
		if got := b.dns.values(); len(got) != count {
			return fmt.Errorf("the DNS has the values %q, want %d", got, count)
		}
		return nil
	})
}

func TestLocate(t *testing.T) {
	b := newBed(t)
	const label, own = "_acme-challenge.", "_acme-challenge.www." + zone
	chain := func(hops int) map[string]string {
		cnames := map[string]string{}
		from := label + "shop.com."
		for i := 1; i < hops; i++ {
			cnames[from] = fmt.Sprint("hop", i, ".other.com.")
			from = cnames[from]
		}
		cnames[from] = shared
		return cnames
	}
	r := b.start(routing.Config{}, "")[0]
	for _, tt := range []struct {
		what, name string
		cnames     map[string]string
		blocked    bool
		want       string // the record's name, or a part of the error
	}{
		{"no CNAME in the zone", "www.home.example.com", nil, false, own},
		{"no CNAME in the zone, DNS blocked", "www.home.example.com", nil, true, own},
		{"a wildcard CNAME in the zone", "www.home.example.com", map[string]string{"*." + zone: "router.dynamic.com."}, false, own},
		{"a CNAME in the zone", "www.home.example.com", map[string]string{own: shared}, false, shared},
		{"a CNAME out of the zone", "www.home.example.com", map[string]string{own: label + "other.com."}, false, "leads to"},
		{"a CNAME", "*.shop.com", map[string]string{label + "shop.com.": strings.ToUpper(shared)}, false, shared},
		{"a CNAME, DNS blocked", "*.shop.com", chain(1), true, shared},
		{"the longest chain", "shop.com", chain(maxCNAMEs), false, shared},
		{"too long a chain", "shop.com", chain(maxCNAMEs + 1), false, "a chain of more than 8"},
		{"a loop", "shop.com", map[string]string{label + "shop.com.": label + "shop.com."}, false, "a loop"},
		{"no CNAME", "*.shop.com", nil, false, "_acme-challenge.shop.com has no CNAME"},
		{"no CNAME, DNS blocked", "*.shop.com", nil, true, "look up the CNAME of _acme-challenge.shop.com"},
		{"a DKIM key", "shop.com", map[string]string{label + "shop.com.": "k._domainkey." + zone}, false, "leads to k._"},
		{"an escaped dot", "shop.com", map[string]string{label + "shop.com.": label + `x\.` + zone}, false, "leads to"},
	} {
		b.dns.locked(func() {
			b.dns.cnames = tt.cnames
			b.dns.blocked = tt.blocked
		})
		s := must(newDNSSolver(r.acme, tt.name, b.withProvider("shop.com").DNS))
		err := s.locate(t.Context())
		ok := strings.Contains(fmt.Sprint(err), tt.want)
		if strings.HasSuffix(tt.want, zone) {
			ok = err == nil && s.record.Name == tt.want && s.record.Zone == zone
		}
		if !ok {
			t.Errorf("%s: %+v, %v; want %q", tt.what, s.record, err, tt.want)
		}
	}
}

func TestOnlyNamedDomainsUseCNAMEs(t *testing.T) {
	b := newBed(t)
	b.dns.locked(func() {
		for _, name := range []string{"shop.com.", "foreign.com."} {
			b.dns.cnames["_acme-challenge."+name] = "_acme-challenge." + name + zone
		}
	})
	names := []string{"*.shop.com", "www.shop.com", "*.a.shop.com", "foreign.com", "*.foreign.com", "*.home.example.com"}
	b.run(managed(b.withProvider("shop.com"), names...), "")
	b.serves("x.shop.com", nil)
	b.serves("www.shop.com", nil) // by HTTP-01, like the next
	b.serves("foreign.com", nil)
	b.event("Warning apps", "*.foreign.com", "a wildcard needs DNS-01", "key domains")
	b.event("Warning apps", "*.home.example.com", "a wildcard needs DNS-01") // the zone is only a target
	b.event("Warning apps", "*.a.shop.com", "_acme-challenge.a.shop.com has no CNAME", "must be a CNAME for")
	b.hasValues()
	b.dns.locked(func() {
		// Pebble waits only two seconds for the DNS, so a busy machine can cause a second order.
		if want := []string{"_acme-challenge.shop.com." + zone}; !slices.Equal(slices.Compact(slices.Clone(b.dns.added)), want) {
			t.Errorf("records were added at %q, want %q", b.dns.added, want)
		}
	})
}

func TestSharedTargetKeepsOtherValues(t *testing.T) {
	b := newBed(t)
	b.closed.Store(true)
	b.dns.addTXT(shared, "foreign")
	b.dns.locked(func() {
		b.dns.stuck = "shared"
		b.dns.cnames["_acme-challenge.shop.com."] = shared
		b.dns.cnames["_acme-challenge.blog.com."] = shared
	})
	b.run(managed(b.withProvider("shop.com, blog.com"), "*.shop.com", "shop.com", "blog.com"), "", "", "")
	b.awaitValues(4)
	b.dns.locked(func() { b.dns.stuck = "" })
	for _, name := range []string{"x.shop.com", "shop.com", "blog.com"} {
		b.serves(name, nil)
	}
	b.hasValues("foreign")
	b.hasIssued(3)
	if b.accounts.Load() != 1 {
		t.Errorf("parallel orders have registered %d accounts, want one", b.accounts.Load())
	}
}

func TestRecordOfADeadReplicaIsRemoved(t *testing.T) {
	b := newBed(t)
	const name = "stuck.home.example.com"
	b.dns.addTXT("_acme-challenge."+name+".", "foreign")
	b.dns.locked(func() { b.dns.stuck = "stuck" })
	b.run(managed(b.withProvider(""), name), "")
	b.awaitValues(2)
	// The replica ends without reaching the provider or the API server, as in a crash.
	b.dns.locked(func() { b.dns.noDelete = true })
	b.api.down.Store(true)
	b.start(routing.Config{})
	b.api.down.Store(false)

	b.lease = 300 * time.Millisecond
	r := b.run(managed(b.withProvider("")), "")[0] // the name is gone too
	testkit.Eventually(t, patience, func() error {
		if l := b.ledger(); len(l.Running) > 0 {
			return fmt.Errorf("the ledger still has the orders %v", l.Running)
		}
		return nil
	})
	settle(t, r)
	if l := b.ledger(); len(l.Records) != 1 {
		t.Fatalf("while the provider fails, the ledger has the records %v, want one", l.Records)
	}
	b.dns.locked(func() { b.dns.noDelete = false })
	b.hasValues("foreign")
}

func TestSweepStaysInTheNamedZones(t *testing.T) {
	b := newBed(t)
	b.dns.addTXT(shared, "old")
	options := b.withProvider("")
	options.DNS["zones"] = "other.com"
	r := b.start(managed(options), "")[0]
	recent := record{Zone: zone, Name: shared, Value: "old", At: time.Now()}
	expired := record{Zone: zone, Name: shared, Value: "old", At: time.Now().Add(-week)}
	r.resweep = time.Hour
	if done := r.acme.sweep(t.Context(), r.wanted, []record{recent, expired}); !slices.Equal(done, []record{expired}) {
		t.Errorf("the ledger forgets %v, want only the record of last week", done)
	}
	if got := b.dns.values(); len(got) != 1 {
		t.Error("a record was deleted in a zone that is not listed")
	}
	l := ledger{Records: []record{recent}}
	if len(r.acme.leftovers(r.wanted, l)) != 0 || len(r.acme.leftovers(wantedBy(managed(b.withProvider(""))), l)) != 1 {
		t.Error("after a failure, only a change of the Secret must cause a sweep at once")
	}
}

func TestStuckOrderHoldsUpNoOther(t *testing.T) {
	b := newBed(t)
	b.dns.locked(func() { b.dns.stuck = "stuck" })
	options := b.withProvider("")
	b.run(managed(options, "stuck.home.example.com"), "", "", "")
	b.awaitValues(1)
	for _, r := range b.replicas {
		r.Apply(managed(options, "stuck.home.example.com", "good.home.example.com", "a.example.org", "b.example.org"))
	}
	for _, name := range []string{"good.home.example.com", "a.example.org", "b.example.org"} {
		b.serves(name, nil)
	}
	b.awaitValues(1) // no sweep takes the record of a running order
	b.dns.locked(func() { b.dns.stuck = "" })
	b.serves("stuck.home.example.com", nil)
	b.hasValues()
	b.hasIssued(4)
}

func TestLostLockEndsTheOrders(t *testing.T) {
	b := newBed(t)
	b.dns.locked(func() { b.dns.stuck = "stuck" })
	b.run(managed(b.withProvider(""), "stuck.home.example.com"), "")
	b.awaitValues(1)
	b.api.putLedger(ledger{Holder: "other"})
	b.hasValues()
}
