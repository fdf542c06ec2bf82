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

	"github.com/wherry-project/wherry/internal/ingress/proxy/htpasswd"
	"github.com/wherry-project/wherry/internal/ingress/proxy/quota"
	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/ingress/proxy/verify"
	"github.com/wherry-project/wherry/internal/routing"
)

// Config configures a Proxy.
type Config struct {
	Log *slog.Logger
	// AccessLog gets a line for each request; nil means no access log.
	AccessLog io.Writer
	// Registry gets the metrics, unless it is nil.
	Registry prometheus.Registerer
	// Key makes the values of affinity cookies, and the seals of requests to auth-url. All replicas must have the same key.
	Key []byte
	// MaxHeap is as in server.Server.
	MaxHeap int64
	// Listen opens a pod port of a Gateway. Listen and Certificates are needed only if a routing.Config has Ports.
	Listen       func(podPort uint16) (net.Listener, error)
	Certificates Certificates
}

// Proxy routes requests. Until the first Apply, it has no routes.
type Proxy struct {
	log       *slog.Logger
	errorLog  *log.Logger // for ReverseProxy
	key       []byte
	server    server.Server
	accessLog accessLog
	passwords *htpasswd.Checker
	auth      transports[authPoolKey]
	sockets   sockets
	mirrors   mirrors
	recorded  *quota.Quota // bytes of request bodies
	http2     http2Pool

	certificates Certificates
	// Serve sets these before it accepts a connection.
	getCertificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	wrap           func(http.Handler) http.Handler

	dial socketDialer
	intN func(int) int
	wait waits

	applying sync.Mutex
	table    atomic.Pointer[table]

	unrouted, retries atomic.Uint64
	dials             atomic.Int64 // in progress

	caPools verify.Pools
}

// waits has the time limits for other parties. Tests on the real clock raise them.
type waits struct {
	connect   time.Duration // to an endpoint, with the TLS handshake, unless the route has a ConnectTimeout
	handshake time.Duration // with the client of a stream
	auth      time.Duration // for the answer of an authentication server
}

// New returns a Proxy.
func New(cfg Config) *Proxy {
	p := &Proxy{
		log: cfg.Log, errorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug), key: cfg.Key,
		accessLog: accessLog{out: cfg.AccessLog}, passwords: htpasswd.NewChecker(), dial: newResolvers().provide(dial), intN: rand.IntN,
		certificates: cfg.Certificates, recorded: quota.New(maxAllRecorded),
		http2:   http2Pool{slots: quota.New(maxIdleHTTP2), stuck: quota.New(maxStuckUploads)},
		mirrors: mirrors{slots: quota.New(maxMirrored), cancels: map[*http.Request]context.CancelFunc{}},
		wait:    waits{connect: connectTimeout, handshake: handshakeTimeout, auth: authTimeout},
	}
	p.server.MaxHeap = cfg.MaxHeap
	p.server.Unblock = p.http2.closeWriting
	p.server.FreeMemory = func() {
		p.http2.closeWriting()
		p.mirrors.cancelAll()
	}
	p.sockets = sockets{proxy: p, listen: cfg.Listen, byPort: map[portID]*server.Socket{}}
	p.table.Store(&table{})
	if cfg.Registry != nil {
		cfg.Registry.MustRegister(newCollector(p))
	}
	return p
}

// Apply makes cfg the configuration of all requests that begin afterwards. Open requests continue. When Apply returns,
// the ports of cfg are open, except those that have failed and are being retried.
func (p *Proxy) Apply(cfg routing.Config) {
	p.applying.Lock()
	defer p.applying.Unlock()
	old := p.table.Load()
	next := newTable(cfg, old)
	p.table.Store(next)
	p.sockets.sync()
	services := next.authServices()
	p.auth.retain(func(k authPoolKey) bool { return services[k.service] && next.hasGateway(k.gateway) })
	p.passwords.Retain(next.passwordNamespaces())
	for to, e := range old.endpoints {
		if next.endpoints[to] == nil {
			e.closeIdle()
		} else {
			e.verified.retain(next.isCurrent)
		}
	}
}

// Close closes the ports of Gateways, for a Proxy that may never have served.
func (p *Proxy) Close() { p.sockets.close() }

// Serve serves both listeners and the ports of Gateways until ctx ends, and then lets clients finish for at most 25 s.
// getCertificate serves the Ingresses. wrap, unless it is nil, is put around the handler of each plain HTTP port.
func (p *Proxy) Serve(
	ctx context.Context, plain, secure net.Listener,
	getCertificate func(*tls.ClientHelloInfo) (*tls.Certificate, error), wrap func(http.Handler) http.Handler,
) error {
	p.getCertificate = getCertificate
	p.wrap = wrap
	if wrap == nil {
		p.wrap = func(h http.Handler) http.Handler { return h }
	}
	overTLS := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, true, nil) })
	err := p.server.Serve(ctx, p.log,
		server.Port{Listener: plain, Handler: p.wrap(p)},
		server.Port{Listener: secure, Handler: overTLS, GetCertificate: p.serviceCertificate})
	p.Close()
	p.mirrors.stop()
	for _, e := range p.table.Load().endpoints {
		e.closeIdle()
	}
	p.auth.closeIdle()
	p.accessLog.flush()
	return err
}

// ServeHTTP serves a request for an Ingress.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) { p.serve(w, r, r.TLS != nil, nil) }

// serve takes a nil socket for the ports of the Ingresses.
func (p *Proxy) serve(w http.ResponseWriter, r *http.Request, overTLS bool, socket *portID) {
	if r.ProtoMajor == 2 {
		normaliseHTTP2(r.Header)
	}
	x := newExchange(p, w, r)
	defer x.record() // also if ReverseProxy aborts the response by a panic
	x.req.identifyClient(x.sel.table.trusted, overTLS)
	if x.findRoute(socket) && x.admit() {
		x.forwarder.forward()
	}
}
