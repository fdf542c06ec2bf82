package certs

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libdns/cloudflare"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// noServer fails without using the network. Its Event shows that a replica was about to order.
var noServer = routing.ACME{Server: "none://acme"}

const aboutToOrder = "the ACME server cannot be reached"

func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func TestSNI(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cfg := routing.Config{
			KeyPairs: map[string]*routing.KeyPair{"a/exact": keyPair("exact", day), "a/wild": keyPair("wild", day), "a/bad": {}},
			Hosts: map[string]*routing.Host{
				"www.a.com":     {Namespaces: []string{"a"}, KeyPair: "a/exact"},
				"*.a.com":       {Namespaces: []string{"a"}, KeyPair: "a/wild", CertificateSource: source("a")},
				"own.a.com":     {Namespaces: []string{"a"}, KeyPair: "a/wild"},
				"foreign.a.com": {Namespaces: []string{"b"}},
				"shared.a.com":  {Namespaces: []string{"b", "a"}},
				"open.a.com":    {Namespaces: []string{"b", "*"}},
				"bad.b.com":     {Namespaces: []string{"a"}, KeyPair: "a/bad"},
			},
		}
		r := newReplica(t, newAPI(), t.TempDir(), cfg).run(t)
		const none = "ingress.invalid"
		for name, want := range map[string]string{
			"www.a.com": "exact", "WWW.a.com.": "exact", "x.a.com": "wild", "own.a.com": "wild", "shared.a.com": none,
			"open.a.com": none, "foreign.a.com": none, "x.y.a.com": none, "a.com": none, "": none, "bad.b.com": none,
		} {
			if got := r.leaf(name).DNSNames[0]; got != want {
				t.Errorf("%q gets the certificate %s, want %s", name, got, want)
			}
		}
		r.Apply(cfg.Apply(routing.Update{KeyPairs: map[string]*routing.KeyPair{"a/exact": keyPair("renewed", 2*day), "a/bad": nil}}))
		if leaf := r.leaf("www.a.com"); leaf.DNSNames[0] != "renewed" || len(r.parsed) != 2 || r.expiry("a/exact") != leaf.NotAfter.Unix() {
			t.Errorf("after a change: %v, %d parsed key pairs, expiry %d", leaf.DNSNames, len(r.parsed), r.expiry("a/exact"))
		}
		sleep(7 * day)
		if r.requests.Load() != 0 {
			t.Errorf("%d requests without a managed name", r.requests.Load())
		}
	})
}

func caRoots(api *fakeAPI) *x509.CertPool {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(api.get(routing.CASecret).Data["tls.crt"])
	return roots
}

func TestIngressCA(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		api, cfg := newAPI(), managed(noServer, "nas.home.arpa", "*.apps.lan")
		var replicas []*replica
		for range 3 {
			replicas = append(replicas, newReplica(t, api, t.TempDir(), cfg).run(t))
		}
		first := replicas[0]
		first.served("nas.home.arpa") // waits for the CA
		roots := caRoots(api)
		for _, r := range replicas {
			check(t, r.verify("nas.home.arpa", roots))
			check(t, r.verify("x.apps.lan", roots))
		}
		synctest.Wait()
		check(t, api.event("Normal apps", "nas.home.arpa"))
		if len(api.events) != 2 {
			t.Errorf("want one Event for each name: %q", api.events)
		}

		// A stolen key is useless for other names.
		for _, forged := range []*x509.Certificate{{DNSNames: []string{"bank.example"}}, {IPAddresses: []net.IP{net.IPv4(10, 0, 0, 1)}},
			{IPAddresses: []net.IP{net.IPv6loopback}}} {
			forged.NotAfter = time.Now().Add(day)
			_, err := must(sign(forged, first.ca.root)).Leaf.Verify(x509.VerifyOptions{Roots: roots})
			if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); !ok || invalid.Reason != x509.CANotAuthorizedForThisName {
				t.Errorf("certificate for %v %v: %v", forged.DNSNames, forged.IPAddresses, err)
			}
		}

		cfg = managed(noServer, "nas.home.arpa", "tv.internal")
		cfg.Options.CADomains = []string{"home.arpa", "internal"}
		for _, r := range replicas {
			r.Apply(cfg)
		}
		synctest.Wait()
		check(t, api.event("Warning apps", "self-signed", "tv.internal", "delete the Secret wherry-ingress/ingress-ca"))
		api.remove(routing.CASecret)
		sleep(2 * time.Minute)
		roots = caRoots(api)
		for _, r := range replicas {
			check(t, r.verify("tv.internal", roots))
			check(t, r.verify("nas.home.arpa", roots))
			r.stop()
		}

		// A boot without the control plane, first with a clock that has been reset.
		api.down.Store(true)
		r := newReplica(t, api, first.dir, cfg)
		_, err := must(r.ca.leaf("tv.internal", time.Unix(0, 0))).Leaf.Verify(x509.VerifyOptions{Roots: roots})
		check(t, err)
		for range 10 {
			check(t, r.verify("tv.internal", roots))
			if leaf := r.leaf("tv.internal"); leaf.NotAfter.Sub(leaf.NotBefore) > 825*day {
				t.Errorf("Apple's devices refuse a leaf from %v to %v", leaf.NotBefore, leaf.NotAfter)
			}
			sleep(365 * day)
		}
	})
}

func TestDeletedIngressCA(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		api, cfg := newAPI(), managed(noServer, "nas.home.arpa")
		replicas := []*replica{newReplica(t, api, t.TempDir(), cfg).run(t), newReplica(t, api, t.TempDir(), cfg).run(t)}
		feed := func() {
			synctest.Wait()
			cfg.Options.CAVersion = api.get(routing.CASecret).ResourceVersion
			for _, r := range replicas {
				r.Apply(cfg)
			}
			synctest.Wait()
		}
		feed()
		before := replicas[0].requests.Load()
		sleep(day)
		if replicas[0].requests.Load() != before || api.event("Warning") == nil {
			t.Errorf("%d requests without a change; Events %q", replicas[0].requests.Load()-before, api.events)
		}
		api.remove(routing.CASecret)
		feed()
		for _, r := range replicas {
			check(t, r.verify("nas.home.arpa", caRoots(api)))
		}
		check(t, api.event("Warning apps", "has a new root", "wherry ingress ca"))
	})
}

func TestLockOutlivesOnlyALivingHolder(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		api, cfg := newAPI(), managed(noServer, "a.example")
		holder := newReplica(t, api, t.TempDir(), cfg)
		api.putLedger(ledger{Holder: holder.acme.id})
		ctx, kill := context.WithCancel(t.Context())
		defer kill()
		go holder.acme.heartbeat(ctx, nil)
		newReplica(t, api, t.TempDir(), cfg).run(t)
		sleep(5*time.Minute + 5*time.Second)
		kill()
		sleep(10 * time.Second)
		api.down.Store(true) // the holder could not have written either
		sleep(5 * time.Minute)
		api.down.Store(false)
		sleep(59 * time.Second)
		if api.event(aboutToOrder) == nil {
			t.Error("the lock was taken from a holder that may be alive")
		}
		sleep(2 * time.Minute)
		check(t, api.event(aboutToOrder))
	})
}

func TestRenewsAfterTwoThirdsAndCleansUp(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		api := newAPI()
		api.put(stored("used.example", noServer.Server, 30*day+time.Hour))
		api.put(stored("unused.example", noServer.Server, 30*time.Minute))
		api.put(stored("expired.example", noServer.Server, -day))
		r := newReplica(t, api, t.TempDir(), managed(noServer, "used.example")).run(t)
		exists := func(name string) bool { return api.get(secretName(name)).Name != "" }
		if got := r.leaf("used.example"); got.DNSNames[0] != "used.example" || r.expiry("used.example") != got.NotAfter.Unix() {
			t.Errorf("the first handshake of a new pod gets %v; expiry %d", got.DNSNames, r.expiry("used.example"))
		}
		synctest.Wait()
		if exists("expired.example") || !exists("unused.example") {
			t.Error("only the expired Secret must be deleted at first")
		}
		sleep(59 * time.Minute)
		if api.event(aboutToOrder) == nil || exists("unused.example") {
			t.Errorf("an early renewal, or an expired Secret is left: %q", api.events)
		}
		sleep(2 * time.Minute)
		check(t, api.event("Warning apps", "The old certificate for used.example", aboutToOrder, "ingress-acme-server"))
		r.Apply(routing.Config{})
		sleep(32 * day)
		before := r.requests.Load()
		sleep(7 * day)
		if exists("used.example") || r.requests.Load() != before {
			t.Error("without names, the last Secret must be deleted, and requests must end")
		}
	})
}

// TestLimits plays the orders of three hours, all of which fail.
func TestLimits(t *testing.T) {
	cfg := managed(noServer, "home.example", "*.wild.example")
	for i := range 2 * maxFailing {
		name := fmt.Sprintf("%03d.example", i)
		cfg.Hosts[name] = &routing.Host{Managed: name, CertificateSource: source("greedy")}
	}
	api := newAPI()
	r := newReplica(t, api, t.TempDir(), cfg)
	start, l := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), decodeLedger(api.get(ledgerSecret))
	orders := map[string][]time.Duration{}
	var firstHour int
	for at := time.Duration(0); at < 3*time.Hour; {
		due, _ := r.acme.due(t.Context(), r.wanted, l, start.Add(at))
		if len(due) == 0 {
			at += 30 * time.Second
			continue
		}
		l.begin(due[0], r.wanted, start.Add(at))
		l.end(due[0].name, r.wanted, false)
		orders[due[0].name] = append(orders[due[0].name], at)
		if at < time.Hour && due[0].name != "home.example" {
			firstHour++
		}
	}
	want := "[0s 30s 2m30s 10m30s 42m30s 2h50m30s]"
	if got := fmt.Sprint(orders["home.example"]); got != want || firstHour != maxOrders || len(orders) != maxFailing+1 {
		t.Errorf("orders at %v, want %v; the greedy namespace: %d in the first hour, %d names", got, want, firstHour, len(orders)-1)
	}
	check(t, api.event("Warning apps", "a wildcard needs DNS-01"))
	check(t, api.event("Warning greedy", "30 orders"))

	end := start.Add(3*time.Hour - time.Minute)
	changed := wantedBy(cfg)
	changed.options.Email = "new@example.com"
	for what, c := range map[string]struct {
		w   *wanted
		now time.Time
		due bool
	}{
		"no change":         {r.wanted, end, false},
		"other options":     {changed, end, true},
		"a corrected clock": {r.wanted, end.Add(-90 * day), true},
	} {
		due, _ := r.acme.due(t.Context(), c.w, ledger{Failures: maps.Clone(l.Failures), Hours: maps.Clone(l.Hours)}, c.now)
		if slices.ContainsFunc(due, func(o order) bool { return o.name == "home.example" }) != c.due {
			t.Errorf("after %s, due: %v; want home.example among them: %v", what, due, c.due)
		}
	}
}

// TestWeeklyLimit plays two weeks in which every order succeeds, and a namespace keeps asking for other names.
func TestWeeklyLimit(t *testing.T) {
	options := noServer
	options.WeeklyLimit = 3
	options.DNS = map[string]string{"zones": "example"}
	api := newAPI()
	r := newReplica(t, api, t.TempDir(), managed(options))
	l := decodeLedger(api.get(ledgerSecret))
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	// ask returns the namespace against which an order for the name has counted, or "".
	ask := func(at time.Duration, name string, namespaces ...string) string {
		cfg := managed(options)
		for _, namespace := range namespaces {
			cfg.Hosts[namespace] = &routing.Host{Managed: name, CertificateSource: source(namespace)}
		}
		w := wantedBy(cfg)
		due, _ := r.acme.due(t.Context(), w, l, start.Add(at))
		if len(due) == 0 {
			return ""
		}
		l.begin(due[0], w, start.Add(at))
		l.end(name, w, true)
		return due[0].namespace
	}
	var days []int
	for i := range 14 {
		if ask(time.Duration(i)*day, fmt.Sprint(i, ".example"), "greedy") != "" {
			days = append(days, i)
		}
	}
	if want := []int{0, 1, 2, 7, 8, 9}; !slices.Equal(days, want) {
		t.Errorf("certificates on the days %v, want %v", days, want)
	}
	check(t, api.event("Warning greedy", "3 new names", "until 2030-01-08", "ingress-acme-weekly-limit"))
	if got := ask(13*day, "*.example", "greedy", "shop"); got != "shop" {
		t.Errorf("a wildcard for which shop asks too counts against %q, want shop", got)
	}
	if cause, _ := l.limit(order{name: "0.example", namespace: "greedy"}, options.WeeklyLimit, nil); cause != "" {
		t.Errorf("a renewal meets the limit %q, want none", cause)
	}
}

func TestFloodOfChallenges(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		api := newAPI()
		r := newReplica(t, api, t.TempDir(), managed(noServer, "a.example", "b.example"))
		handler := r.Challenges(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "route") }))
		get := func(url, want string) {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
			if w.Body.String() != want {
				t.Errorf("%s: %q, want %q", url, w.Body, want)
			}
		}
		get("http://a.example/", "route")
		get("http://other.example"+challengePath+"x", "route")
		if r.requests.Load() != 0 {
			t.Error("the API server was asked about a request that cannot be a challenge")
		}
		var wg sync.WaitGroup
		for i := range 500 {
			sleep(10 * time.Millisecond)
			if i == 260 {
				api.putLedger(ledger{Challenges: map[string]challenge{"a.example": {"token", "answer"}}})
				wg.Go(func() { get("http://A.example:80"+challengePath+"token", "answer") })
			}
			wg.Go(func() { get(fmt.Sprint("http://a.example", challengePath, i), "route") })
		}
		wg.Wait()
		if r.requests.Load() > 12 {
			t.Errorf("%d reads in 5 s", r.requests.Load())
		}
		get("http://b.example"+challengePath+"token", "route")
	})
}

func TestProviders(t *testing.T) {
	p, err := newProvider(map[string]string{"provider": "cloudflare\n", "zones": "a.com", "domains": "b.com", "api_token": "secret\n"})
	if cf, ok := p.(*cloudflare.Provider); !ok || cf.APIToken != "secret" {
		t.Errorf("%v, %v", p, err)
	}
	for provider, want := range map[string]string{"cloudflare": `unknown field "token"`, "other": "supported: cloudflare, rfc2136"} {
		if _, err := newProvider(map[string]string{"provider": provider, "token": "x"}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", provider, err, want)
		}
	}
	for name, want := range map[string]string{"a.com": "a.com", "*.a.com": "a.com", "x.in.a.com": "in.a.com", "xa.com": ""} {
		if got := zoneOf(name, map[string]string{"zones": "in.a.com, A.com.\n"}); got != want {
			t.Errorf("zone of %s: %q, want %q", name, got, want)
		}
	}
}
