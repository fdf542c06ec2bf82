package client

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// identity is a self-signed certificate and its key, in PEM.
type identity struct{ certificate, key []byte }

func newIdentity(name string) identity {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, NotAfter: time.Now().Add(24 * time.Hour)}
	certificate := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return identity{
		certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		key:         pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}),
	}
}

// member serves a read, a write and a stream.
type member struct {
	wherryv1.UnimplementedResourcesServer
	wherryv1.UnimplementedStatusServer
	cutOff   atomic.Bool // knows no leader
	address  string
	server   *grpc.Server
	fault    atomic.Pointer[func(context.Context) error] // is called by every method
	silent   atomic.Bool                                 // drops all that it receives and sends
	refusing atomic.Bool                                 // closes new connections
	calls    atomic.Int32
	events   chan *wherryv1.WatchResponse
}

func startMember(t *testing.T, id identity) *member {
	config := &tls.Config{Certificates: []tls.Certificate{must(tls.X509KeyPair(id.certificate, id.key))}, ClientAuth: tls.RequestClientCert}
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	m := &member{address: l.Addr().String(), events: make(chan *wherryv1.WatchResponse, 1)}
	m.server = grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
	wherryv1.RegisterResourcesServer(m.server, m)
	wherryv1.RegisterStatusServer(m.server, m)
	go func() { _ = m.server.Serve(lossyListener{l, m}) }()
	t.Cleanup(m.server.Stop)
	return m
}

func (m *member) failWith(fault func(context.Context) error) { m.fault.Store(&fault) }

func (m *member) enter(ctx context.Context) error {
	m.calls.Add(1)
	if fault := m.fault.Load(); fault != nil {
		return (*fault)(ctx)
	}
	return nil
}

// Get returns the caller's certificate and token as warnings.
func (m *member) Get(ctx context.Context, _ *wherryv1.GetRequest) (*wherryv1.GetResponse, error) {
	var shown []string
	caller, _ := peer.FromContext(ctx)
	for _, c := range caller.AuthInfo.(credentials.TLSInfo).State.PeerCertificates {
		shown = append(shown, c.Subject.CommonName)
	}
	return &wherryv1.GetResponse{Warnings: append(shown, metadata.ValueFromIncomingContext(ctx, "authorization")...)}, m.enter(ctx)
}

// GetStatus returns the member's address as a namespace.
func (m *member) GetStatus(ctx context.Context, _ *wherryv1.GetStatusRequest) (*wherryv1.GetStatusResponse, error) {
	return &wherryv1.GetStatusResponse{HasLeader: !m.cutOff.Load(), Namespaces: []string{m.address}}, m.enter(ctx)
}

func (m *member) Create(ctx context.Context, _ *wherryv1.CreateRequest) (*wherryv1.CreateResponse, error) {
	return &wherryv1.CreateResponse{}, m.enter(ctx)
}

func (m *member) Watch(_ *wherryv1.WatchRequest, out grpc.ServerStreamingServer[wherryv1.WatchResponse]) error {
	err := m.enter(out.Context())
	for err == nil {
		select {
		case event := <-m.events:
			err = out.Send(event)
		case <-out.Context().Done():
			err = out.Context().Err()
		}
	}
	return err
}

type lossyListener struct {
	net.Listener
	member *member
}

func (l lossyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil && l.member.refusing.Load() {
		conn.Close()
	}
	return lossyConn{conn, &l.member.silent}, err
}

type lossyConn struct {
	net.Conn
	silent *atomic.Bool
}

func (c lossyConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.silent.Load() {
			return n, err
		}
	}
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.silent.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// pair is a connection to two members.
type pair struct {
	wherryv1.ResourcesClient
	conn        *grpc.ClientConn
	used, other *member
}

// connectPair returns a connection that has made one call. A busy machine can make it use the second member.
func connectPair(t *testing.T) pair {
	id := newIdentity("kubernetes")
	p := pair{used: startMember(t, id), other: startMember(t, id)}
	p.conn = dialMembers(t, id, p.used.address, p.other.address)
	p.ResourcesClient = wherryv1.NewResourcesClient(p.conn)
	if _, err := p.Get(t.Context(), &wherryv1.GetRequest{}); err != nil {
		t.Fatal(err)
	}
	if p.other.calls.Swap(0) > 0 {
		p.used, p.other = p.other, p.used
	}
	p.used.calls.Store(0)
	return p
}

func dialMembers(t *testing.T, id identity, addresses ...string) *grpc.ClientConn {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(id.certificate)
	conn := must(DialMembers(addresses, grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(roots, "kubernetes"))))
	t.Cleanup(func() { conn.Close() })
	return conn
}

func noQuorum(context.Context) error { return status.Error(codes.DeadlineExceeded, "no quorum") }

// dieInCall makes a member's next call stop the member before it answers.
func dieInCall(m *member) {
	m.failWith(func(ctx context.Context) error {
		go m.server.Stop()
		<-ctx.Done()
		return ctx.Err()
	})
}

func TestConnectSkipsDeadAndSilentMembers(t *testing.T) {
	t.Parallel()
	id := newIdentity("kubernetes")
	alive := startMember(t, id)
	addresses := []string{"127.0.0.1:1"}
	// One after the other, these would take 200 seconds to time out.
	for range 10 {
		m := startMember(t, id)
		m.silent.Store(true)
		addresses = append(addresses, m.address)
	}
	_, port, _ := net.SplitHostPort(alive.address)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn := dialMembers(t, id, append(addresses, "localhost:"+port)...)
	if _, err := wherryv1.NewResourcesClient(conn).Create(ctx, &wherryv1.CreateRequest{}); err != nil {
		t.Error(err)
	}
}

func TestReadFailsOver(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		fault func(*member)
	}{
		{"member has stopped", func(m *member) { m.server.Stop() }},
		{"member dies in the call", dieInCall},
		{"member falls silent", func(m *member) { m.silent.Store(true) }},
		{"member has no quorum", func(m *member) { m.failWith(noQuorum) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := connectPair(t)
			c.fault(p.used)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			p.preferOther()
			if _, err := p.Get(ctx, &wherryv1.GetRequest{}); err != nil || p.other.calls.Load() != 1 {
				t.Errorf("got %v after %d calls of the other member, want its answer", err, p.other.calls.Load())
			}
		})
	}
}

// preferOther makes the used member refuse new connections. On a busy machine, it could otherwise answer before the other member.
func (p pair) preferOther() { p.used.refusing.Store(true) }

func TestStatusOfAMemberThatIsCutOff(t *testing.T) {
	t.Parallel()
	for _, otherIsCutOff := range []bool{false, true} {
		p := connectPair(t)
		p.preferOther()
		p.used.cutOff.Store(true)
		p.other.cutOff.Store(otherIsCutOff)
		want := p.other.address
		if otherIsCutOff {
			want = p.used.address
		}
		got, err := wherryv1.NewStatusClient(p.conn).GetStatus(t.Context(), &wherryv1.GetStatusRequest{})
		if err != nil || !slices.Equal(got.GetNamespaces(), []string{want}) {
			t.Errorf("the other member is cut off too: %v: got %v, %v; want the answer of %s", otherIsCutOff, got, err, want)
		}
	}
}

func TestWriteIsNeverRepeated(t *testing.T) {
	for _, c := range []struct {
		name  string
		fault func(*member)
	}{
		{"member dies in the call", dieInCall},
		{"member has no quorum", func(m *member) { m.failWith(noQuorum) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := connectPair(t)
			c.fault(p.used)
			p.preferOther()
			_, err := p.Create(t.Context(), &wherryv1.CreateRequest{})
			if calls := p.used.calls.Load() + p.other.calls.Load(); err == nil || calls != 1 {
				t.Errorf("got %v after %d calls, want an error after one", err, calls)
			}
			if _, err := p.Create(t.Context(), &wherryv1.CreateRequest{}); err != nil {
				t.Errorf("the next write: %v", err)
			}
		})
	}
}

func TestOtherErrorsAreNotRepeated(t *testing.T) {
	p := connectPair(t)
	p.used.failWith(func(context.Context) error { return status.Error(codes.NotFound, "") })
	for range 2 {
		if _, err := p.Get(t.Context(), &wherryv1.GetRequest{}); status.Code(err) != codes.NotFound {
			t.Errorf("got %v, want NotFound", err)
		}
	}
}

// TestNoMemberHasAQuorum checks that the attempts end, and that a call that needs no quorum is still answered.
func TestNoMemberHasAQuorum(t *testing.T) {
	p := connectPair(t)
	p.used.failWith(noQuorum)
	p.other.failWith(noQuorum)
	_, err := p.Get(t.Context(), &wherryv1.GetRequest{})
	if calls := p.used.calls.Load() + p.other.calls.Load(); status.Convert(err).Message() != "no quorum" || calls > 2 {
		t.Errorf("got %v after %d calls, want the member's error after at most 2", err, calls)
	}
	p.other.server.Stop()
	p.used.calls.Store(0)
	if _, err := p.Get(t.Context(), &wherryv1.GetRequest{}); err == nil || p.used.calls.Load() != 1 {
		t.Errorf("with one member left: got %v after %d calls, want an error after one", err, p.used.calls.Load())
	}
	p.used.fault.Store(nil)
	if _, err := p.Get(t.Context(), &wherryv1.GetRequest{}); err != nil {
		t.Errorf("with only the member that was left: %v", err)
	}
}

// TestStreams checks that a failed stream makes the connection leave its member, and that other streams continue there.
func TestStreams(t *testing.T) {
	p := connectPair(t)
	open := must(p.Watch(t.Context(), &wherryv1.WatchRequest{}))
	p.used.events <- &wherryv1.WatchResponse{}
	must(open.Recv())
	p.used.failWith(noQuorum)
	p.preferOther()
	if _, err := must(p.Watch(t.Context(), &wherryv1.WatchRequest{})).Recv(); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("the second stream got %v, want DeadlineExceeded", err)
	}
	if _, err := p.Create(t.Context(), &wherryv1.CreateRequest{}); err != nil {
		t.Errorf("the next call: %v", err)
	}
	p.used.events <- &wherryv1.WatchResponse{}
	if _, err := open.Recv(); err != nil {
		t.Errorf("the first stream: %v", err)
	}
}
