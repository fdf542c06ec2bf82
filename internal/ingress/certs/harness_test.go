package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/ingress/statedir"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

const patience = 5 * time.Minute

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fakeAPI keeps Secrets and Events as the API server does.
type fakeAPI struct {
	down atomic.Bool

	mu      sync.Mutex
	version int
	secrets map[string]kube.Secret
	events  map[string]string // "TYPE NAMESPACE: MESSAGE" by name
}

func newAPI() *fakeAPI {
	return &fakeAPI{secrets: map[string]kube.Secret{}, events: map[string]string{}}
}

// serve returns the answer, or the reason for a refusal.
func (a *fakeAPI) serve(r *http.Request) (answer any, reason string) {
	var in struct {
		kube.Secret
		Preconditions  kube.Metadata
		InvolvedObject routing.Source
		Message        string
	}
	if r.Method != http.MethodGet && json.NewDecoder(r.Body).Decode(&in) != nil {
		return nil, "BadRequest"
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	name := path.Base(r.URL.Path)
	old, exists := a.secrets[name]
	switch {
	case name == "events" && hasKey(a.events, in.Name), name == "secrets" && hasKey(a.secrets, in.Name):
		return nil, "AlreadyExists"
	case name == "events":
		a.events[in.Name] = fmt.Sprintf("%s %s: %s", in.Type, in.InvolvedObject.Namespace, in.Message)
		return in, ""
	case name == "secrets" && r.Method == http.MethodGet:
		label, value, _ := strings.Cut(r.URL.Query().Get("labelSelector"), "=")
		others := func(s kube.Secret) bool { return s.Labels[label] != value }
		return map[string]any{"items": slices.DeleteFunc(slices.Collect(maps.Values(a.secrets)), others)}, ""
	case name == "secrets":
	case !exists:
		return nil, "NotFound"
	case r.Method == http.MethodGet:
		return old, ""
	case in.ResourceVersion+in.Preconditions.ResourceVersion != old.ResourceVersion:
		return nil, "Conflict"
	case r.Method == http.MethodDelete:
		delete(a.secrets, name)
		return old, ""
	}
	return a.putLocked(in.Secret), ""
}

func (a *fakeAPI) putLocked(s kube.Secret) kube.Secret {
	a.version++
	s.ResourceVersion = strconv.Itoa(a.version)
	a.secrets[s.Name] = s
	return s
}

func (a *fakeAPI) put(s kube.Secret) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.putLocked(s)
}

func (a *fakeAPI) putLedger(l ledger) {
	a.put(kube.Secret{Metadata: kube.Metadata{Name: ledgerSecret}, Data: map[string][]byte{ledgerKey: must(json.Marshal(l))}})
}

func (a *fakeAPI) get(name string) kube.Secret {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.secrets[name]
}

func (a *fakeAPI) remove(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.secrets, name)
}

// event returns an error unless an Event contains all parts.
func (a *fakeAPI) event(parts ...string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range a.events {
		if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(e, p) }) {
			return nil
		}
	}
	return fmt.Errorf("no Event with %q in %q", parts, a.events)
}

// replica is a Store with its connection to a fakeAPI.
type replica struct {
	*Store
	api      *fakeAPI
	dir      string
	requests atomic.Int64
	passes   atomic.Int64 // attempts to read the ledger
	registry *prometheus.Registry
	stop     func()
}

func (r *replica) RoundTrip(req *http.Request) (*http.Response, error) {
	r.requests.Add(1)
	if req.Method == http.MethodGet && path.Base(req.URL.Path) == ledgerSecret {
		r.passes.Add(1)
	}
	if r.api.down.Load() {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	answer, reason := r.api.serve(req)
	if reason != "" {
		w.WriteHeader(http.StatusBadRequest)
		answer = map[string]string{"reason": reason}
	}
	err := json.NewEncoder(w).Encode(answer)
	return w.Result(), err
}

func newReplica(t *testing.T, api *fakeAPI, dir string, cfg routing.Config) *replica {
	r := &replica{api: api, dir: dir, registry: prometheus.NewRegistry()}
	r.Store = New(Config{
		API:   kube.New("https://api", &http.Client{Transport: r}, func() (string, error) { return "", nil }),
		State: must(statedir.Open(dir, make([]byte, 32))), Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Registry: r.registry,
	})
	r.Apply(cfg)
	return r
}

func (r *replica) run(t *testing.T) *replica {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := r.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	r.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(r.stop)
	return r
}

func (r *replica) served(name string) *tls.Certificate {
	return must(r.GetCertificate(&tls.ClientHelloInfo{ServerName: name}))
}

func (r *replica) leaf(name string) *x509.Certificate {
	return must(x509.ParseCertificate(r.served(name).Certificate[0]))
}

func (r *replica) verify(name string, roots *x509.CertPool) error {
	chain, intermediates := r.served(name).Certificate, x509.NewCertPool()
	for _, der := range chain[1:] {
		intermediates.AddCert(must(x509.ParseCertificate(der)))
	}
	_, err := must(x509.ParseCertificate(chain[0])).Verify(x509.VerifyOptions{DNSName: name, Roots: roots, Intermediates: intermediates})
	return err
}

// expiry returns the value of the metric, or -1.
func (r *replica) expiry(name string) int64 {
	for _, family := range must(r.registry.Gather()) {
		for _, m := range family.Metric {
			if m.Label[0].GetValue() == name {
				return int64(m.Gauge.GetValue())
			}
		}
	}
	return -1
}

// settle waits until each replica has had several chances to order.
func settle(t *testing.T, replicas ...*replica) {
	t.Helper()
	for _, r := range replicas {
		want := r.passes.Load() + 4
		testkit.Eventually(t, patience, func() error {
			if n := r.passes.Load(); n < want {
				return fmt.Errorf("%d passes, want %d", n, want)
			}
			return nil
		})
	}
}

func source(namespace string) routing.Source {
	return routing.Source{Kind: "Ingress", Namespace: namespace, Name: "web", UID: namespace}
}

// managed returns a Config in which the namespace "apps" asks for certificates.
func managed(options routing.ACME, names ...string) routing.Config {
	cfg := routing.Config{Hosts: map[string]*routing.Host{}}
	cfg.Options = routing.Options{CADomains: []string{"home.arpa", "lan"}, ACME: options}
	for _, name := range names {
		cfg.Hosts[name] = &routing.Host{Namespaces: []string{"apps"}, Managed: name, CertificateSource: source("apps")}
	}
	return cfg
}

func certPEM(der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// keyPair returns a self-signed certificate of 90 days, of which the given time is left.
func keyPair(name string, left time.Duration) *routing.KeyPair {
	end := time.Now().Add(left)
	c := must(sign(&x509.Certificate{DNSNames: []string{name}, NotBefore: end.Add(-90 * day), NotAfter: end}, nil))
	return &routing.KeyPair{Certificate: certPEM(c.Certificate[0]), Key: string(must(keyPEM(c.PrivateKey)))}
}

// stored returns the Secret of such a certificate, as if server had issued it.
func stored(name, server string, left time.Duration) kube.Secret {
	pair := keyPair(name, left)
	return kube.Secret{
		Metadata: kube.Metadata{Name: secretName(name), Labels: map[string]string{routing.CertificateLabel: "true"}},
		Data:     map[string][]byte{chainKey: []byte(pair.Certificate), keyKey: []byte(pair.Key), serverKey: []byte(server)},
	}
}
