// Package proxy is ingressd's data plane: it matches requests against the routes of a routing.Config, applies their
// protections, and forwards the requests to endpoints.
package proxy

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/ingress/proxy/htpasswd"
	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
)

// Config configures a Proxy.
type Config struct {
	Log *slog.Logger
	// AccessLog gets a line for each request; nil means no access log.
	AccessLog io.Writer
	// Registry gets the metrics, unless it is nil.
	Registry prometheus.Registerer
	// Key makes the values of affinity cookies. All replicas must have the same key.
	Key []byte
}

// Proxy routes requests. Until the first Apply, it has no routes.
type Proxy struct {
	log       *slog.Logger
	errorLog  *log.Logger // for ReverseProxy
	key       []byte
	server    server.Server
	accessLog accessLog
	passwords *htpasswd.Checker
	// These lead to the servers of external authentication. A connection that one route was allowed to open to a Service
	// must not serve a route that has merely arrived at the same name, as by $host.
	auth, authService *http.Transport

	dial func(ctx context.Context, address string, restricted bool) (net.Conn, error)
	intN func(int) int

	applying sync.Mutex
	table    atomic.Pointer[table]

	unrouted, retries atomic.Uint64
}

// New returns a Proxy.
func New(cfg Config) *Proxy {
	p := &Proxy{
		log: cfg.Log, errorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug), key: cfg.Key,
		accessLog: accessLog{out: cfg.AccessLog}, passwords: htpasswd.NewChecker(), dial: dial, intN: rand.IntN,
	}
	connect := func(ctx context.Context, _, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		return p.dial(ctx, address, true)
	}
	p.auth = newTransport(routing.HTTP, connect)
	p.authService = newTransport(routing.HTTP, connect)
	p.table.Store(&table{})
	if cfg.Registry != nil {
		cfg.Registry.MustRegister(newCollector(p))
	}
	return p
}

// Apply makes cfg the configuration of all requests that begin afterwards. Open requests continue.
func (p *Proxy) Apply(cfg routing.Config) {
	p.applying.Lock()
	defer p.applying.Unlock()
	old := p.table.Load()
	next := newTable(cfg, old)
	p.table.Store(next)
	p.passwords.Retain(next.passwordNamespaces())
	for to, e := range old.endpoints {
		if next.endpoints[to] == nil {
			e.closeIdle()
		}
	}
}

// Serve serves both listeners until ctx ends, and then lets clients finish for at most 25 s. wrap, unless it is nil, is put
// around the handler of the plain listener.
func (p *Proxy) Serve(
	ctx context.Context, plain, secure net.Listener,
	getCertificate func(*tls.ClientHelloInfo) (*tls.Certificate, error), wrap func(http.Handler) http.Handler,
) error {
	var handler http.Handler = p
	if wrap != nil {
		handler = wrap(p)
	}
	overTLS := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, true) })
	err := p.server.Serve(ctx, p.log,
		server.Port{Listener: plain, Handler: handler}, server.Port{Listener: secure, Handler: overTLS, GetCertificate: getCertificate})
	for _, e := range p.table.Load().endpoints {
		e.closeIdle()
	}
	p.auth.CloseIdleConnections()
	p.authService.CloseIdleConnections()
	p.accessLog.flush()
	return err
}

// ServeHTTP serves a request.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) { p.serve(w, r, r.TLS != nil) }

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request, overTLS bool) {
	x := &exchange{ResponseWriter: w, proxy: p, table: p.table.Load(), in: r, start: time.Now()}
	defer x.record() // also if ReverseProxy aborts the response by a panic
	x.identifyClient(overTLS)
	if x.findRoute() && x.admit() {
		x.forward()
	}
}
