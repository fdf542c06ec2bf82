package dialerr

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
)

var errInjected = errors.New("injected")

type failingHandshake struct {
	credentials.TransportCredentials
}

func (failingHandshake) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errInjected
}

// failingReads is a connection that accepts all writes.
type failingReads struct{ net.Conn }

func (failingReads) Read([]byte) (int, error)    { return 0, errInjected }
func (failingReads) Write(p []byte) (int, error) { return io.Discard.Write(p) }

func connect(t *testing.T, options []grpc.DialOption) healthpb.HealthClient {
	conn, err := grpc.NewClient("passthrough:///c1:7443", options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return healthpb.NewHealthClient(conn)
}

func TestFailedConnection(t *testing.T) {
	plain := insecure.NewCredentials()
	refuse := func(context.Context, string) (net.Conn, error) { return nil, errInjected }
	accept := func(context.Context, string) (net.Conn, error) {
		conn, _ := net.Pipe()
		return failingReads{conn}, nil
	}
	tests := []struct {
		name  string
		creds credentials.TransportCredentials
		dial  Dialer
		want  Stage
	}{
		{"dial", plain, refuse, Dial},
		{"handshake", failingHandshake{plain}, accept, Handshake},
		{"preface", plain, accept, Preface},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			client := connect(t, Options(tt.creds, tt.dial))
			_, unary := client.Check(t.Context(), &healthpb.HealthCheckRequest{})
			_, stream := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
			for _, err := range []error{unary, stream} {
				got, ok := errors.AsType[*Error](err)
				if !ok || got.Stage != tt.want || !errors.Is(got.Cause, errInjected) {
					t.Errorf("the call returned %#v, want the injected error at stage %d", err, tt.want)
				}
				if code := status.Code(err); code != codes.Unavailable {
					t.Errorf("the code of %v is %v, want Unavailable", err, code)
				}
			}
		})
	}
}

// TestServersErrorIsUnchanged has a failure on record, as when another address of the server has failed late.
func TestServersErrorIsUnchanged(t *testing.T) {
	r := &recorder{}
	listener := bufconn.Listen(1 << 16)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		r.record(Dial, "c2:7443", errInjected)
		return status.Error(codes.Unavailable, "no leader")
	}))
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	client := connect(t, []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return listener.DialContext(ctx)
		}),
		grpc.WithUnaryInterceptor(r.unary),
	})

	_, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{})

	if _, explained := errors.AsType[*Error](err); explained || status.Code(err) != codes.Unavailable {
		t.Errorf("the call returned %#v, want the server's error", err)
	}
}

func TestSeveralAddresses(t *testing.T) {
	var r recorder
	for _, c := range []struct {
		name, address string
		stage         Stage
		want          string
	}{
		{"the first failure", "a", Dial, "a"},
		{"another address at the same stage", "b", Dial, "a"},
		{"another address gets further", "b", Preface, "b"},
		{"a server that is off hides nothing", "c", Dial, "b"},
	} {
		r.record(c.stage, c.address, errInjected)
		if got := r.latest.Load().Address; got != c.want {
			t.Errorf("%s: the error is that of %s, want %s", c.name, got, c.want)
		}
	}
}
