package certs

import (
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestMain(m *testing.M) {
	for key, value := range map[string]string{"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"} {
		os.Setenv(key, value)
	}
	os.Exit(m.Run())
}

// bed is pebble, the DNS, the API and a load balancer before the replicas.
type bed struct {
	*testing.T
	api     *fakeAPI
	dns     *internet
	db      *db.MemoryStore
	options routing.ACME
	roots   *x509.CertPool
	port    int
	lease   time.Duration

	accounts, issued, challenges atomic.Int64
	closed                       atomic.Bool  // port 80 leads nowhere
	cutAtIssue                   atomic.Bool  // the API fails at the next issuance
	skew                         atomic.Int64 // of the ACME server's date

	mu       sync.Mutex
	replicas []*replica
}

func newBed(t *testing.T) *bed {
	t.Parallel()
	b := &bed{T: t, api: newAPI(), dns: newInternet(t), db: db.NewMemoryStore(), roots: x509.NewCertPool(), lease: time.Hour}
	// Pebble asks three times, and all answers must be right. So each of three replicas must know the challenge.
	balancer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.mu.Lock()
		replicas := b.replicas
		b.mu.Unlock()
		if len(replicas) == 0 || b.closed.Load() {
			http.NotFound(w, r)
			return
		}
		replicas[int(b.challenges.Add(1))%len(replicas)].Challenges(http.NotFoundHandler()).ServeHTTP(w, r)
	}))
	t.Cleanup(balancer.Close)
	b.port = balancer.Listener.Addr().(*net.TCPAddr).Port

	quiet := log.New(io.Discard, "", 0)
	authority := ca.New(quiet, b.db, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: 90 * 24 * 3600}})
	validation := va.New(quiet, b.port, 0, false, b.dns.address(secondary), b.db)
	front := wfe.New(quiet, b.db, validation, authority, []string{"ca"}, false, false, 0, 0)
	pebble := front.Handler()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/sign-me-up":
			b.accounts.Add(1)
		case strings.HasPrefix(r.URL.Path, "/finalize-order/"):
			b.issued.Add(1)
			if b.cutAtIssue.Swap(false) {
				b.api.down.Store(true)
			}
		}
		w.Header().Set("Date", time.Now().Add(time.Duration(b.skew.Load())).UTC().Format(http.TimeFormat))
		pebble.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b.roots.AddCert(authority.GetRootCert(0).Cert)
	b.options = routing.ACME{Server: server.URL + wfe.DirectoryPath, Email: "me@example.com", RootCAs: certPEM(server.Certificate().Raw)}
	return b
}

// start replaces the replicas by one for each directory. "" stands for a new pod.
func (b *bed) start(cfg routing.Config, dirs ...string) (replicas []*replica) {
	for _, r := range b.replicas {
		r.stop()
	}
	for _, dir := range dirs {
		if dir == "" {
			dir = b.TempDir()
		}
		r := newReplica(b.T, b.api, dir, cfg)
		const short = 50 * time.Millisecond
		r.tuning = tuning{
			firstLoad: patience, idle: short, poll: short, retry: short, relist: time.Hour, lease: b.lease, renewalInfo: time.Hour,
			propagation: time.Hour, resweep: short, httpPort: b.port, resolver: b.dns.resolver(), dnsPort: b.dns.port,
			dnsTimeout: patience, cnameLookup: patience,
		}
		replicas = append(replicas, r)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.replicas = replicas
	return replicas
}

func (b *bed) run(cfg routing.Config, dirs ...string) []*replica {
	for _, r := range b.start(cfg, dirs...) {
		r.run(b.T)
	}
	return b.replicas
}

// serves waits until all replicas serve one valid certificate other than old, and returns it.
func (b *bed) serves(name string, old *x509.Certificate) (leaf *x509.Certificate) {
	b.Helper()
	testkit.Eventually(b, patience, func() error {
		leaf = b.replicas[0].leaf(name)
		for _, r := range b.replicas {
			if err := r.verify(name, b.roots); err != nil {
				return err
			}
			if !r.leaf(name).Equal(leaf) || leaf.Equal(old) {
				return errors.New("a replica serves an old certificate")
			}
		}
		return nil
	})
	return leaf
}

func (b *bed) hasIssued(want int64) {
	b.Helper()
	settle(b.T, b.replicas...)
	if b.issued.Load() != want {
		b.Fatalf("%d certificates were issued, want %d", b.issued.Load(), want)
	}
}

func (b *bed) event(parts ...string) {
	b.Helper()
	testkit.Eventually(b, patience, func() error { return b.api.event(parts...) })
}

func TestHTTP01(t *testing.T) {
	b := newBed(t)
	const name = "www.example.org"
	cfg := managed(b.options, name)
	first := b.run(cfg, "", "", "")
	leaf := b.serves(name, nil)
	b.hasIssued(1)
	b.event("Normal apps", name)

	t.Log("new pods")
	b.run(cfg, "", "", "")
	if !b.replicas[0].leaf(name).Equal(leaf) {
		t.Error("the first handshake of a new pod gets another certificate")
	}
	b.hasIssued(1)

	t.Log("a boot without the control plane, and a pod that has never had it")
	b.api.down.Store(true)
	b.run(cfg, first[0].dir, first[1].dir, first[2].dir, "")
	b.hasIssued(1)
	for _, r := range b.replicas[:3] {
		check(t, r.verify(name, b.roots))
	}
	b.api.down.Store(false)
	b.serves(name, nil)
	b.hasIssued(1)

	t.Log("the server asks one replica for an early renewal")
	const past = `{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}`
	check(t, b.db.SetARIResponse(leaf.SerialNumber, past))
	b.start(cfg, "", "", "")[0].renewalInfo = 0
	for _, r := range b.replicas {
		r.run(t)
	}
	b.serves(name, leaf)
	b.hasIssued(2)
	if b.accounts.Load() != 1 {
		t.Errorf("%d accounts were registered", b.accounts.Load())
	}
}

func TestWeeklyLimitOutlivesThePods(t *testing.T) {
	b := newBed(t)
	b.options.WeeklyLimit = 1
	b.run(managed(b.options, "a.example.org"), "")
	b.serves("a.example.org", nil)
	b.hasIssued(1)
	b.run(managed(b.options, "b.example.org"), "")
	b.event("Warning apps", "b.example.org", "ingress-acme-weekly-limit")
	b.hasIssued(1)
}

func TestRenewal(t *testing.T) {
	b := newBed(t)
	const name = "www.example.org"
	b.api.put(stored(name, b.options.Server, 29*day))
	b.skew.Store(int64(-2 * day))
	b.run(managed(b.options, name), "", "", "")
	b.hasIssued(0) // the replicas' clocks are ahead
	b.skew.Store(0)
	b.serves(name, nil)
	b.hasIssued(1)
}

func TestCertificateSurvivesLossOfAPIAndProcess(t *testing.T) {
	b := newBed(t)
	const name = "www.example.org"
	cfg := managed(b.options, name)
	b.cutAtIssue.Store(true)
	dir := b.run(cfg, "")[0].dir
	leaf := b.serves(name, nil)
	b.start(cfg)
	b.api.down.Store(false)
	b.lease = 300 * time.Millisecond
	b.run(cfg, dir)
	testkit.Eventually(t, patience, func() error {
		if holder := decodeLedger(b.api.get(ledgerSecret)).Holder; holder != "" {
			return errors.New("the lock is still held")
		}
		return nil
	})
	b.run(cfg, "")
	if !b.serves(name, nil).Equal(leaf) {
		t.Error("the certificate was lost")
	}
	b.hasIssued(1)
}

func TestFailureAndRemedies(t *testing.T) {
	b := newBed(t)
	const name = "www.example.org"
	b.api.put(stored(name, "https://staging.example", 80*day))
	b.api.putLedger(ledger{Holder: "dead"})
	b.lease = 300 * time.Millisecond
	b.closed.Store(true)
	r := b.start(managed(b.options, name, "new.example.org"), "")[0]
	r.retry, r.relist = time.Hour, 0
	r.run(t)
	b.event("Warning apps", "The old certificate for "+name, "the ACME server says", "port 80", "wherry-ingress/acme-orders")
	b.event("Warning apps", "A self-signed certificate is served for new.example.org")
	b.closed.Store(false)
	b.hasIssued(0)

	b.start(routing.Config{})
	b.api.remove(ledgerSecret)
	r = b.start(managed(b.options, name), "")[0]
	r.relist = 0
	r.run(t)
	leaf := b.serves(name, nil)
	b.hasIssued(1)
	b.api.remove(secretName(name))
	b.serves(name, leaf)
}

func TestDNS01(t *testing.T) {
	b := newBed(t)
	secret := func(key string) routing.ACME {
		options := b.withProvider("")
		options.DNS["key"] = key
		return options
	}
	b.run(managed(secret("d3Jvbmc="), "*.home.example.com"), "", "", "")
	b.event("Warning apps", "NOTAUTH", "key_name", "Check the Secret wherry-ingress/dns-provider")

	b.closed.Store(true)
	for _, r := range b.replicas {
		r.Apply(managed(secret(tsigKey), "*.home.example.com"))
	}
	b.serves("x.home.example.com", nil)
	b.hasIssued(1)
	b.hasValues()

	b.closed.Store(false)
	for _, r := range b.replicas {
		r.Apply(managed(secret(tsigKey), "*.home.example.com", "www.example.org"))
	}
	b.serves("www.example.org", nil) // outside the zone
}
