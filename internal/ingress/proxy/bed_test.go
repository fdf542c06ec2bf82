package proxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/ingress/certs"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestMain(m *testing.M) { os.Exit(testkit.LeaksMain(m)) }

// bed is a serving proxy, on loopback or on a network in memory.
type bed struct {
	*Proxy
	t             *testing.T
	net           network
	plain, secure string // addresses
	certificate   *tls.Certificate
	store         atomic.Pointer[certs.Store] // replaces certificate
	stop          context.CancelFunc
	stopped       chan error
	accessLines   lockedBuffer
	registry      *prometheus.Registry
	client        *http.Client // HTTP/1
	backends      map[string]*routing.Backend
	gateways      gatewaySide
}

type network interface {
	listen(t *testing.T) net.Listener
	dial(ctx context.Context, address string) (net.Conn, error)
}

func newBed(t *testing.T) *bed { return startBed(t, loopback{}) }

// withFakeClock runs a test of timeouts.
func withFakeClock(t *testing.T, test func(*testing.T, *bed)) {
	faketime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Hour) }) // until everything has ended
		test(t, startBed(t, &memory{listeners: map[string]*memoryListener{}}))
	})
}

func startBed(t *testing.T, n network) *bed {
	b := &bed{t: t, net: n, stopped: make(chan error, 1), registry: prometheus.NewRegistry(), backends: map[string]*routing.Backend{}}
	b.Proxy = New(Config{
		Log: slog.New(slog.DiscardHandler), AccessLog: &b.accessLines, Registry: b.registry, Key: []byte("key"),
		Listen: b.gateways.listen, Certificates: &b.gateways,
	})
	if _, onRealClock := n.(loopback); onRealClock {
		b.wait = waits{connect: time.Hour, handshake: time.Hour, auth: time.Hour}
	}
	b.gateways.open = func() net.Listener { return n.listen(t) }
	b.dial = func(ctx context.Context, address string, _ bool) (net.Conn, error) { return n.dial(ctx, address) }
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	check(t, err)
	b.certificate = &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
	b.gateways.fallback = b.certificate

	plain, secure := n.listen(t), n.listen(t)
	b.plain, b.secure = plain.Addr().String(), secure.Addr().String()
	var ctx context.Context
	ctx, b.stop = context.WithCancel(t.Context())
	wrap := func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/wrapped" {
				w.WriteHeader(http.StatusTeapot)
			} else {
				next.ServeHTTP(w, r)
			}
		})
	}
	getCertificate := func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if store := b.store.Load(); store != nil {
			return store.GetCertificate(hello)
		}
		return b.certificate, nil
	}
	go func() { b.stopped <- b.Serve(ctx, plain, secure, getCertificate, wrap) }() // TestMain waits for it
	b.client = b.newClient(false)
	return b
}

// newClient returns a client that reaches the proxy by every name.
func (b *bed) newClient(http2 bool) *http.Client {
	transport := &http.Transport{
		Protocols: new(http.Protocols), TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableCompression: true,
		MaxIdleConnsPerHost: 16,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			if strings.HasSuffix(address, ":443") {
				return b.net.dial(ctx, b.secure)
			}
			return b.net.dial(ctx, b.plain)
		},
	}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetHTTP2(http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	b.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// seen is what an echoing endpoint received.
type seen struct {
	Endpoint, Method, URI, Host, Body, Peer string
	Header                                  http.Header
}

func echo(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			_ = json.NewEncoder(w).Encode(seen{name, r.Method, r.RequestURI, r.Host, string(body), r.RemoteAddr, r.Header})
		}
	}
}

// serveOn serves until the test ends, or the server is closed.
func (b *bed) serveOn(l net.Listener, handler http.HandlerFunc) *http.Server {
	srv := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0), Addr: l.Addr().String()}
	go func() { _ = srv.Serve(l) }()
	b.t.Cleanup(func() { srv.Close() })
	return srv
}

func (b *bed) endpoint(handler http.HandlerFunc) string {
	return b.serveOn(b.net.listen(b.t), handler).Addr
}

// backend defines a backend for the next apply.
func (b *bed) backend(key string, endpoints ...string) routing.Target {
	b.backends[key] = &routing.Backend{Endpoints: endpoints}
	return routing.Target{Backend: key}
}

// echo returns a backend with one endpoint that echoes.
func (b *bed) echo(name string) routing.Target { return b.backend(name, b.endpoint(echo(name))) }

// config serves routes for every host.
func (b *bed) config(routes ...*routing.Route) routing.Config {
	hosts := map[string]*routing.Host{routing.AnyHost: {Routes: routes}}
	return routing.Config{}.Apply(routing.Update{Hosts: hosts, Backends: b.backends})
}

func (b *bed) apply(routes ...*routing.Route) { b.Apply(b.config(routes...)) }

type answer struct {
	*http.Response
	body string
	seen seen
}

// result is the name of the endpoint that echoed, or else the status.
func (a answer) result() string {
	if a.StatusCode == http.StatusOK && a.seen.Endpoint != "" {
		return a.seen.Endpoint
	}
	return fmt.Sprint(a.StatusCode)
}

func read(res *http.Response, err error) (answer, error) {
	if err != nil {
		return answer{}, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	a := answer{Response: res, body: string(body)}
	_ = json.Unmarshal(body, &a.seen) // not every answer is an echo
	return a, err
}

// send takes headers as "Name: value".
func send(client *http.Client, method, url string, body io.Reader, headers ...string) (answer, error) {
	req, err := http.NewRequest(method, url, body)
	if err != nil {
		return answer{}, err
	}
	for _, line := range headers {
		if name, value, ok := strings.Cut(line, ": "); ok {
			req.Header[name] = append(req.Header[name], value)
		}
	}
	return read(client.Do(req))
}

func (b *bed) do(method, url string, body io.Reader, headers ...string) answer {
	b.t.Helper()
	a, err := send(b.client, method, url, body, headers...)
	check(b.t, err)
	return a
}

func (b *bed) get(url string, headers ...string) answer {
	b.t.Helper()
	return b.do(http.MethodGet, url, nil, headers...)
}

// wire is a connection on which a test writes requests by hand.
type wire struct {
	net.Conn
	t *testing.T
	r *bufio.Reader
}

func (b *bed) open(address string) wire {
	conn, err := b.net.dial(b.t.Context(), address)
	check(b.t, err)
	b.t.Cleanup(func() { conn.Close() })
	check(b.t, conn.SetDeadline(time.Now().Add(10*time.Minute)))
	return wire{conn, b.t, bufio.NewReader(conn)}
}

func (w wire) overTLS() wire {
	conn := tls.Client(w.Conn, &tls.Config{InsecureSkipVerify: true})
	return wire{conn, w.t, bufio.NewReader(conn)}
}

// write sends text with CRLF for each LF. A test notices errors by the missing answer.
func (w wire) write(text string) { _, _ = io.WriteString(w, strings.ReplaceAll(text, "\n", "\r\n")) }

func (w wire) ask(text string) answer {
	w.t.Helper()
	if text != "" {
		w.write(text)
	}
	a, err := read(http.ReadResponse(w.r, nil))
	check(w.t, err)
	return a
}

// rest returns what arrives until the connection ends.
func (w wire) rest() string {
	data, _ := io.ReadAll(w.r)
	return string(data)
}

// target sends a request with a target and a host that no client has checked.
func (b *bed) target(target, host string) answer {
	b.t.Helper()
	w := b.open(b.plain)
	defer w.Close()
	return w.ask("GET " + target + " HTTP/1.1\nHost: " + host + "\n\n")
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func equalHeaders(t *testing.T, what string, got http.Header, want map[string]string) {
	t.Helper()
	for name, value := range want {
		equal(t, what+": "+name, strings.Join(got[http.CanonicalHeaderKey(name)], "|"), value)
	}
}

func networks(texts ...string) (list []netip.Prefix) {
	for _, text := range texts {
		list = append(list, netip.MustParsePrefix(text))
	}
	return list
}

type lockedBuffer struct {
	sync.Mutex
	data bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.Lock()
	defer b.Unlock()
	return b.data.Write(p)
}

func (b *lockedBuffer) String() string {
	b.Lock()
	defer b.Unlock()
	return b.data.String()
}

// loopback is TCP without timeouts, which a busy machine could exceed.
type loopback struct{}

func (loopback) listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", netip.AddrPortFrom(testkit.Loopback(), 0).String())
	check(t, err)
	return patientListener{l}
}

func (loopback) dial(ctx context.Context, address string) (net.Conn, error) {
	return dial(context.WithoutCancel(ctx), address, false)
}

type patientListener struct{ net.Listener }

func (l patientListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return patientConn{conn}, err
}

type patientConn struct{ net.Conn }

func (c patientConn) NetConn() net.Conn { return c.Conn }

func (c patientConn) SetReadDeadline(at time.Time) error {
	if at.Year() > 2000 { // net/http interrupts a Read by a deadline in 1970
		at = time.Time{}
	}
	return c.Conn.SetReadDeadline(at)
}

// memory is a network for synctest. Connections to blackHole time out, and those to other unknown addresses are refused.
type memory struct {
	sync.Mutex
	listeners map[string]*memoryListener
}

const blackHole = "192.0.2.1:80"

type memoryListener struct {
	addr   net.TCPAddr
	conns  chan net.Conn
	closed <-chan struct{}
	close  func()
}

func (m *memory) listen(*testing.T) net.Listener {
	m.Lock()
	defer m.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	l := &memoryListener{net.TCPAddr{IP: net.IP{10, 0, 0, 1}, Port: len(m.listeners) + 1}, make(chan net.Conn), ctx.Done(), cancel}
	m.listeners[l.addr.String()] = l
	return l
}

func (m *memory) dial(ctx context.Context, address string) (net.Conn, error) {
	if address == blackHole {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	m.Lock()
	l := m.listeners[address]
	m.Unlock()
	if l != nil {
		client, near := net.Pipe()
		server, far := net.Pipe()
		select {
		case l.conns <- server:
			go relay(near, far)
			go relay(far, near)
			return client, nil
		case <-l.closed:
		}
	}
	return nil, errors.New("connection refused")
}

// relay gives a pipe a buffer, as sockets have.
func relay(to, from net.Conn) {
	chunks := make(chan []byte, 16)
	go func() {
		for chunk := range chunks {
			if _, err := to.Write(chunk); err != nil {
				from.Close()
			}
		}
		to.Close()
	}()
	defer close(chunks)
	for buf := make([]byte, 8<<10); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		chunks <- bytes.Clone(buf[:n])
	}
}

func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *memoryListener) Close() error   { l.close(); return nil }
func (l *memoryListener) Addr() net.Addr { return &l.addr }
