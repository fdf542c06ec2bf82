package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/tlsclient"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	connectTimeout = 5 * time.Second
	// avoidFor is the time for which an endpoint that refused or missed a connection is the last choice.
	avoidFor = 5 * time.Second
	// If a server closes an idle HTTP/1 connection while a POST is on its way, nobody knows whether the POST may be repeated.
	// So we close first: the shortest common timeout is Gunicorn's 2 s. HTTP/2 announces the end of a connection.
	idleHTTP1 = 1500 * time.Millisecond
	idleHTTP2 = time.Minute
	// maxResponseFields limits the names in a response's header. Each name takes far more memory than bytes, in each copy of the header.
	maxResponseFields = 1000
)

var protocols = [...]routing.Protocol{routing.HTTP, routing.HTTPS, routing.GRPC, routing.GRPCS}

func isHTTP2(p routing.Protocol) bool { return p == routing.GRPC || p == routing.GRPCS }
func isTLS(p routing.Protocol) bool   { return p == routing.HTTPS || p == routing.GRPCS }

type backend struct {
	key       string
	spec      *routing.Backend
	policy    *routing.BackendTLS // equals spec.TLS, and keeps its pointer, and so its connections, while its value stays
	endpoints []*endpoint
	turn      atomic.Uint64
	tokens    atomic.Pointer[tokens]
}

// pick returns the preferred endpoint, which may be nil, or else the next in turn. Endpoints that were tried, and then
// endpoints that are avoided, are the last choices.
func (b *backend) pick(preferred *endpoint, tried []*endpoint) *endpoint {
	if preferred != nil && !preferred.isAvoided() && !slices.Contains(tried, preferred) {
		return preferred
	}
	var e, avoided *endpoint
	n := uint64(len(b.endpoints))
	first := b.turn.Add(1)
	for i := range n {
		e = b.endpoints[(first+i)%n]
		if slices.Contains(tried, e) {
			continue
		}
		if !e.isAvoided() {
			b.turn.Add(i) // or e would get the turns of the skipped endpoints too
			return e
		}
		avoided = cmp.Or(avoided, e)
	}
	return cmp.Or(avoided, e)
}

type destination struct {
	address  string
	external bool // the API server has validated the addresses of pods, but an ExternalName can be anything
}

// endpoint has its own connections, so none survives it: a new pod may get the same address.
type endpoint struct {
	destination
	failed     atomic.Pointer[time.Time]                      // nil after a successful connection
	transports [len(protocols)]atomic.Pointer[http.Transport] // by protocol, without verification
	verified   transports[connectMethod]
}

// transports has connection pools that must stay apart. Its zero value is empty.
type transports[K comparable] struct {
	mu    sync.Mutex
	byKey map[K]*http.Transport
}

func (s *transports[K]) get(key K, create func() (*http.Transport, error)) (*http.Transport, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.byKey[key]; t != nil {
		return t, nil
	}
	t, err := create()
	if err != nil {
		return nil, err
	}
	if s.byKey == nil {
		s.byKey = map[K]*http.Transport{}
	}
	s.byKey[key] = t
	return t, nil
}

// retain drops the transports that are not wanted, and closes their idle connections.
func (s *transports[K]) retain(wanted func(K) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, t := range s.byKey {
		if !wanted(key) {
			delete(s.byKey, key)
			startClosingIdle(t)
		}
	}
}

// startClosingIdle does not wait: net/http closes HTTP/2 connections one by one, and the server can delay each by 250 ms.
func startClosingIdle(t *http.Transport) { go t.CloseIdleConnections() }

func (s *transports[K]) closeIdle() { s.retain(func(K) bool { return false }) }

func (e *endpoint) isAvoided() bool {
	failed := e.failed.Load()
	return failed != nil && time.Since(*failed) < avoidFor
}

// closeIdle closes the idle connections. The connections in use close when they become idle, or after their idle timeout.
func (e *endpoint) closeIdle() {
	e.verified.closeIdle()
	for i := range e.transports {
		if t := e.transports[i].Load(); t != nil {
			startClosingIdle(t)
		}
	}
}

// connectTimeoutKey is the key of a route's ConnectTimeout in a request's context.
type connectTimeoutKey struct{}

// errConnect marks the errors after which no byte of a request was sent.
var errConnect = errors.New("connect")

func (p *Proxy) transport(e *endpoint, m connectMethod) (*http.Transport, error) {
	if m != (connectMethod{protocol: m.protocol}) {
		return e.verified.get(m, func() (*http.Transport, error) {
			config, err := p.clientConfig(m)
			if err != nil {
				return nil, err
			}
			return p.transportTo(e, m, config), nil
		})
	}
	slot := &e.transports[slices.Index(protocols[:], m.protocol)]
	if slot.Load() == nil {
		slot.CompareAndSwap(nil, p.transportTo(e, m, nil))
	}
	return slot.Load(), nil
}

func (p *Proxy) transportTo(e *endpoint, m connectMethod, config *tls.Config) *http.Transport {
	return p.newTransport(m.protocol, func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := p.connectTo(ctx, p.dialHTTP, e, m, config)
		if lease, ok := ctx.Value(connLeaseKey{}).(*connLease); ok && err == nil {
			lease.dialed.hold(conn)
		}
		if err != nil {
			return nil, err
		}
		if !isHTTP2(m.protocol) {
			return newDrainingConn(conn), nil
		}
		if secure, ok := conn.(*tls.Conn); ok { // net/http will not see that it is TLS, and so cannot bound its Close
			conn = tlsclient.Wrap(secure)
		}
		return server.WithSmallFrames(conn), nil
	})
}

// connectTo takes the result of clientConfig, and records whether the endpoint is reachable.
func (p *Proxy) connectTo(ctx context.Context, dial socketDialer, e *endpoint, m connectMethod, config *tls.Config) (net.Conn, error) {
	if e.external {
		ctx = context.WithValue(ctx, reachKey{}, reach{table: &p.table})
	}
	conn, err := p.connect(ctx, dial, e.destination, m.protocol, config)
	if err != nil {
		if !errors.Is(ctx.Err(), context.Canceled) {
			e.failed.Store(new(time.Now()))
		}
		return nil, fmt.Errorf("%w: %w", errConnect, err)
	}
	e.failed.Store(nil)
	return conn, nil
}

// newTransport returns a transport whose connect also makes the TLS handshake, if the protocol has one.
func (p *Proxy) newTransport(protocol routing.Protocol, connect dialFunc) *http.Transport {
	t := &http.Transport{
		DialContext:            p.limitDetached(connect),
		DialTLSContext:         p.limitDetached(p.withUnverifiedTLS(connect)), // for an auth-url with https
		Protocols:              new(http.Protocols),
		DisableCompression:     true,
		MaxIdleConnsPerHost:    1024,
		IdleConnTimeout:        idleHTTP1,
		MaxResponseHeaderBytes: 128 << 10,
	}
	if isTLS(protocol) {
		t.DialTLSContext = t.DialContext
	}
	t.Protocols.SetHTTP1(!isHTTP2(protocol))
	if isHTTP2(protocol) {
		t.Protocols.SetUnencryptedHTTP2(true) // also over TLS, which is below server.WithSmallFrames
		t.IdleConnTimeout = idleHTTP2
		t.HTTP2 = &http.HTTP2Config{
			MaxReceiveBufferPerStream: 256 << 10, // what a client that does not read can occupy
			MaxReadFrameSize:          16 << 10,  // a connection keeps a buffer for its largest frame
		}
	}
	return t
}

// roundTrip sends a request with a transport of newTransport. The response's header is parsed in the turns of a namespace.
func roundTrip(t *http.Transport, r *http.Request, namespace string) (*http.Response, error) {
	done := func() {}
	defer func() { done() }()
	var used *pooledConn // nil for HTTP/1
	wrote := wake.New()
	trace := &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { // runs within RoundTrip, once for each try
			used, _ = layerOf[*pooledConn](info.Conn)
			select {
			case <-wrote: // an earlier try
			default:
			}
			if conn, ok := layerOf[*server.BackendConn](info.Conn); ok {
				done()
				done = conn.AwaitHeader(namespace)
			}
		},
		WroteRequest: func(httptrace.WroteRequestInfo) { wrote.Send() },
	}
	ctx := context.WithValue(r.Context(), namespaceKey{}, namespace)
	res, err := t.RoundTrip(r.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if err == nil && used != nil && r.Body != nil && len(wrote) == 0 {
		res.Body = closeWhenDone(ctx, res.Body)
		context.AfterFunc(ctx, func() {
			time.AfterFunc(uploadGrace, func() { used.limitStuckUpload(r.Body, wrote) })
		})
	}
	return res, err
}

// closingBody is a response's body with another Close.
type closingBody struct {
	io.Reader
	close func() error
}

func (b closingBody) Close() error { return b.close() }

// closeWhenDone closes the body of an HTTP/2 response when its request's context ends. net/http does not notice that end while the
// upload waits for a flow-control window, which the endpoint may never grant.
func closeWhenDone(ctx context.Context, body io.ReadCloser) io.ReadCloser {
	closeOnce := sync.OnceValue(body.Close) // a second Close would return the unread bytes to the connection's window again
	context.AfterFunc(ctx, func() { _ = closeOnce() })
	return closingBody{body, closeOnce}
}

// layerOf returns the layer of a connection that has the type T.
func layerOf[T net.Conn](conn net.Conn) (layer T, ok bool) {
	for {
		layer, ok = conn.(T)
		outer, isWrapper := conn.(interface{ NetConn() net.Conn })
		if ok || !isWrapper {
			return layer, ok
		}
		conn = outer.NetConn()
	}
}

func (p *Proxy) connect(
	ctx context.Context, dial socketDialer, to destination, protocol routing.Protocol, config *tls.Config,
) (net.Conn, error) {
	timeout, _ := ctx.Value(connectTimeoutKey{}).(time.Duration)
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(timeout, p.wait.connect))
	defer cancel()
	conn, err := dial(ctx, to.address, to.external)
	if lease, ok := ctx.Value(connLeaseKey{}).(*connLease); ok && err == nil {
		conn = p.http2.add(conn, lease.namespace)
	}
	if err != nil || !isTLS(protocol) {
		return conn, err
	}
	if config == nil {
		name, _, _ := net.SplitHostPort(to.address) // dial has parsed it
		config = &tls.Config{InsecureSkipVerify: true, ServerName: name, CipherSuites: backendCiphers()}
		config.VerifyPeerCertificate = certparse.CheckChain
		if isHTTP2(protocol) {
			config.NextProtos = []string{"h2"}
		}
	}
	return tlsclient.Handshake(ctx, conn, config)
}

// backendCiphers returns Go's secure cipher suites, and the AES suites with RSA key exchange: nginx accepts these, and
// old appliances have no others.
func backendCiphers() []uint16 {
	ids := []uint16{
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA,
	}
	for _, suite := range tls.CipherSuites() {
		ids = append(ids, suite.ID)
	}
	return ids
}

// socketDialer is dial, or Proxy.dialHTTP.
type socketDialer func(ctx context.Context, address string, restricted bool) (net.Conn, error)

// dialHTTP dials for a transport. Streams dial without it, because their buffers have a fixed size.
func (p *Proxy) dialHTTP(ctx context.Context, address string, restricted bool) (net.Conn, error) {
	conn, err := p.dial(ctx, address, restricted)
	if err != nil {
		return nil, err
	}
	return p.server.PauseWithClients(conn), nil
}

// dial connects by TCP. A restricted connection reaches neither this pod's private ports nor a cloud's metadata service.
func dial(ctx context.Context, address string, restricted bool) (net.Conn, error) {
	var d net.Dialer
	if !restricted {
		return d.DialContext(ctx, "tcp", address)
	}
	allowed, _ := ctx.Value(reachKey{}).(reach)
	d.Control = allowed.control
	d.Resolver, _ = ctx.Value(resolverKey{}).(*net.Resolver)
	return dialWithSafeSearch(address, allowed.homeZone(), resolvConf, func(to string) (net.Conn, error) {
		return d.DialContext(ctx, "tcp", to)
	})
}

func checkDestination(address string) error {
	to, err := netip.ParseAddrPort(address)
	if err != nil || !to.Addr().Unmap().IsGlobalUnicast() || to.Port() == routing.StatusPort {
		return fmt.Errorf("loopback and link-local addresses and port %d are not allowed", routing.StatusPort)
	}
	return nil
}
