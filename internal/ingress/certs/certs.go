// Package certs gives ingressd the certificate for each TLS handshake: a host's own key pair, a managed certificate, or
// a self-signed one.
//
// Managed certificates come from the ingress CA or from an ACME server. Every replica signs its own leaves with the CA
// that all replicas share. ACME certificates are Secrets, and one replica at a time orders them. certmagic
// registers the account and performs the order. This package decides when to order, because certmagic's own scheduler
// takes an unreachable storage for an empty one, and stores a certificate and its key in separate writes.
package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/ingress/statedir"
	"github.com/wherry-project/wherry/internal/routing"
)

// Config has what a Store needs. Registry may be nil.
type Config struct {
	API      *kube.Client
	State    *statedir.Dir
	Log      *slog.Logger
	Registry prometheus.Registerer
}

// tuning has the values that tests change.
type tuning struct {
	settle      time.Duration // before a process's first order: its routes must be current, and its pod reachable
	firstLoad   time.Duration // how long a handshake waits for the first read of the Secrets
	idle        time.Duration // between passes without work
	poll        time.Duration // between looks at a lock, or at a DNS record
	relist      time.Duration // between lists of the certificates
	lease       time.Duration // without a heartbeat, after which a lock is free
	retry       time.Duration // after the first failed order
	resweep     time.Duration // after a failure to delete a DNS record
	renewalInfo time.Duration // between questions to the ACME server about one certificate
	propagation time.Duration // the longest wait for a DNS record
	httpPort    int           // at which the process serves Challenges
	resolver    *net.Resolver
	dnsPort     string
	dnsTimeout  time.Duration // of each query
	cnameLookup time.Duration // the limit of each of the three ways to find a CNAME
}

// Store has the certificates. Its methods are safe for concurrent use.
type Store struct {
	Config
	tuning
	ca         *authority
	acme       *orderer
	challenges challenges
	signing    *signing
	selfSigned func() (*tls.Certificate, error)

	mu     sync.Mutex
	config routing.Config
	wanted *wanted
	parsed map[*routing.KeyPair]*tls.Certificate // filled by handshakes
}

// wanted has the managed names, each with the object that gets its Events. It is never modified.
type wanted struct {
	ca, acme map[string]routing.Source
	// askers has the namespaces that ask for each name, sorted. Several can ask for one wildcard.
	askers    map[string][]string
	caDomains []string
	caVersion string
	options   routing.ACME
}

// New returns a Store with the certificates that an earlier process has left in cfg.State.
func New(cfg Config) *Store {
	s := &Store{
		Config: cfg,
		tuning: tuning{
			settle: 10 * time.Second, firstLoad: 5 * time.Second, idle: time.Minute, poll: 2 * time.Second, relist: 10 * time.Minute,
			lease: time.Minute, retry: 30 * time.Second, renewalInfo: 6 * time.Hour, propagation: 3 * time.Minute,
			resweep: 10 * time.Minute, httpPort: routing.HTTPPort,
			resolver: net.DefaultResolver, dnsPort: "53", dnsTimeout: 2 * time.Second, cnameLookup: 15 * time.Second,
		},
		challenges: challenges{turn: make(chan struct{}, 1)},
		signing:    newSigning(max(1, runtime.GOMAXPROCS(0)/2)),
		selfSigned: sync.OnceValues(selfSigned),
		wanted:     &wanted{},
		parsed:     map[*routing.KeyPair]*tls.Certificate{},
	}
	s.ca = newAuthority(s)
	s.acme = newOrderer(s)
	if cfg.Registry != nil {
		cfg.Registry.MustRegister(expiries{s})
	}
	return s
}

// Apply makes cfg the configuration for all later handshakes. It does not wait for the network.
func (s *Store) Apply(cfg routing.Config) {
	w := wantedBy(cfg)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !maps.Equal(w.ca, s.wanted.ca) || !slices.Equal(w.caDomains, s.wanted.caDomains) || w.caVersion != s.wanted.caVersion {
		s.ca.changed.Send()
	}
	if !maps.Equal(w.acme, s.wanted.acme) || digest(w.options) != digest(s.wanted.options) {
		s.acme.changed.Send()
	}
	for key, pair := range s.config.KeyPairs {
		if cfg.KeyPairs[key] != pair {
			delete(s.parsed, pair)
		}
	}
	s.config = cfg
	s.wanted = w
}

func wantedBy(cfg routing.Config) *wanted {
	w := &wanted{
		ca:        map[string]routing.Source{},
		acme:      map[string]routing.Source{},
		askers:    map[string][]string{},
		caDomains: cfg.Options.CADomains,
		caVersion: cfg.Options.CAVersion,
		options:   cfg.Options.ACME,
	}
	for _, host := range cfg.Hosts {
		w.add(host.Managed, host.CertificateSource)
	}
	for _, port := range cfg.Ports {
		for _, l := range port.Listeners {
			w.add(l.Managed, l.CertificateSource)
		}
	}
	return w
}

func (w *wanted) add(name string, source routing.Source) {
	if name == "" {
		return
	}
	names := w.acme
	if domainOf(name, w.caDomains) != "" {
		names = w.ca
	}
	if i, found := slices.BinarySearch(w.askers[name], source.Namespace); !found {
		w.askers[name] = slices.Insert(w.askers[name], i, source.Namespace)
	}
	// All replicas must choose the same source for a name that several hosts share.
	if other, ok := names[name]; !ok || source.UID < other.UID {
		names[name] = source
	}
}

// domainOf returns the longest of the domains that contains name, or "".
func domainOf(name string, domains []string) (longest string) {
	for _, d := range domains {
		contains := name == d || strings.HasSuffix(name, "."+d)
		if contains && len(d) > len(longest) {
			longest = d
		}
	}
	return longest
}

func (s *Store) current() (routing.Config, *wanted) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.config, s.wanted
}

// Run obtains and renews the managed certificates until ctx ends.
func (s *Store) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { s.loop(ctx, s.ca.changed, s.ca.sync) })
	s.loop(ctx, s.acme.changed, s.acme.sync)
	s.acme.close(ctx)
	wg.Wait()
	return nil
}

// never is the delay of a loop that has nothing to do until the configuration changes.
const never = time.Duration(1<<63 - 1)

// loop calls pass after each change, and after the delay that pass returns.
func (s *Store) loop(ctx context.Context, changed wake.Signal, pass func(context.Context, *wanted) (time.Duration, error)) {
	retry := backoff.Backoff{First: s.poll, Last: s.idle}
	for delay := time.Duration(0); wake.Wait(ctx, changed, time.After(delay)) && ctx.Err() == nil; {
		_, w := s.current()
		var err error
		if delay, err = pass(ctx, w); err == nil {
			retry.Reset()
		} else if ctx.Err() == nil {
			s.Log.Warn("update certificates failed", "err", err)
			delay = retry.Next()
		}
	}
}

// GetCertificate is the function of that name in tls.Config, for the hosts of Ingresses.
func (s *Store) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	return s.ClassCertificate("", hello)
}

// ClassCertificate is like GetCertificate, for the hosts with a routing.Port.ClassPrefix.
func (s *Store) ClassCertificate(prefix string, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	cfg, w := s.current()
	host := cfg.CertificateHost(prefix, serverName(hello))
	if host == nil {
		return s.selfSigned()
	}
	if cert := s.keyPair(cfg, host.KeyPair); cert != nil {
		return cert, nil
	}
	if cert, err := s.managed(hello.Context(), w, host.Managed); cert != nil || err != nil {
		return cert, err
	}
	return s.selfSigned()
}

// ListenerCertificate returns the certificate for a handshake at a listener of a pod port. See routing.Listener for the rule.
func (s *Store) ListenerCertificate(podPort uint16, l *routing.Listener, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if l.Unavailable != "" {
		return nil, errors.New("the listener is unavailable: " + l.Unavailable)
	}
	cfg, w := s.current()
	name := serverName(hello)
	nameless := *hello
	nameless.ServerName = "" // with a name, SupportsCertificate would parse the leaf in every handshake
	for _, key := range l.KeyPairs {
		if pair := cfg.KeyPairs[key]; pair == nil || !pair.Covers(name) {
			continue
		}
		if cert := s.keyPair(cfg, key); cert != nil && nameless.SupportsCertificate(cert) == nil {
			return cert, nil
		}
	}
	var managed []string
	for _, key := range []string{name, routing.WildcardOf(name)} { // the certificate of a wider wildcard is not valid for name
		if host := cfg.Hosts[routing.HostKey(podPort, l.Hostname, key)]; host != nil {
			managed = append(managed, host.Managed)
		}
	}
	for _, m := range append(managed, l.Managed) {
		if cert, err := s.managed(hello.Context(), w, m); cert != nil || err != nil {
			return cert, err
		}
	}
	for _, key := range l.KeyPairs {
		if cert := s.keyPair(cfg, key); cert != nil {
			return cert, nil
		}
	}
	return s.selfSigned()
}

// KeyPair returns the certificate with a key of routing.Config.KeyPairs, or nil if it is missing or invalid.
func (s *Store) KeyPair(key string) *tls.Certificate {
	cfg, _ := s.current()
	return s.keyPair(cfg, key)
}

func (s *Store) keyPair(cfg routing.Config, key string) *tls.Certificate {
	if pair := cfg.KeyPairs[key]; pair != nil {
		return s.parse(key, pair)
	}
	return nil
}

// serverName treats a name with a slash as no name. crypto/tls accepts such a name, and it could be the key of a listener's host.
func serverName(hello *tls.ClientHelloInfo) string {
	if strings.Contains(hello.ServerName, "/") {
		return ""
	}
	return canonical(hello.ServerName)
}

func canonical(name string) string { return strings.TrimSuffix(strings.ToLower(name), ".") }

// managed returns nil if the managed name has no certificate.
func (s *Store) managed(ctx context.Context, w *wanted, name string) (*tls.Certificate, error) {
	if hasKey(w.ca, name) {
		s.await(ctx, s.ca.loaded)
		return s.ca.leaf(name, time.Now())
	}
	if hasKey(w.acme, name) {
		if s.acme.certificate(name) == nil {
			s.await(ctx, s.acme.loaded)
		}
		if c := s.acme.certificate(name); c != nil {
			return &c.tls, nil
		}
	}
	return nil, nil
}

// parse returns nil for an invalid key pair.
func (s *Store) parse(key string, pair *routing.KeyPair) *tls.Certificate {
	s.mu.Lock()
	cert, ok := s.parsed[pair]
	s.mu.Unlock()
	if ok {
		return cert
	}
	if c, err := certparse.KeyPair([]byte(pair.Certificate), []byte(pair.Key)); err != nil {
		s.Log.Warn("parse key pair failed", "secret", key, "err", err)
	} else {
		// Handshakes do not need the parsed leaf.
		c.Leaf = nil
		namespace, _, _ := strings.Cut(key, "/")
		c.PrivateKey = s.signing.limited(namespace, c.PrivateKey)
		cert = &c
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config.KeyPairs[key] == pair {
		s.parsed[pair] = cert
	}
	return cert
}

// A latch tells handshakes that the first attempt to read Secrets has ended.
type latch struct {
	opened chan struct{}
	open   func()
}

func newLatch() latch {
	c := make(chan struct{})
	return latch{c, sync.OnceFunc(func() { close(c) })}
}

// await keeps a new pod from serving the self-signed certificate to its first clients.
func (s *Store) await(ctx context.Context, l latch) {
	select {
	case <-l.opened:
	default:
		wake.Wait(cmp.Or(ctx, context.Background()), l.opened, time.After(s.firstLoad)) // only crypto/tls sets a hello's context
	}
}

// restore reads a file that save has written, and reports whether it could.
func (s *Store) restore(file string, into any) bool {
	data, err := s.State.Read(file)
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.Log.Warn("read saved certificates failed", "file", file, "err", err)
	}
	return err == nil
}

// save reports whether it has written the file. A full disk must not stop renewals, so it only logs an error.
func (s *Store) save(file string, value any) bool {
	data, err := json.Marshal(value)
	if err == nil {
		err = s.State.Write(file, data)
	}
	if err != nil {
		s.Log.Warn("save certificates failed", "file", file, "err", err)
	}
	return err == nil
}
