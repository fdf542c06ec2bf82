package join

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/dialerr"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestJoinMistakes checks that each common mistake in an address yields a one-line
// error that says what to do.
func TestJoinMistakes(t *testing.T) {
	for _, tt := range []struct{ name, address, want string }{
		{"unknown host name", "c1..lan:7443", `cannot resolve the host name "c1..lan"`}, // invalid, so no DNS query is sent
		{"controld does not run", testkit.Refusing(t), "is controld running there?"},
	} {
		_, err := Send(t.Context(), []string{tt.address}, pki.Token{}, &internalv1.JoinRequest{})
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: the error is %v, want one line with %q", tt.name, err, tt.want)
		}
	}
}

// electing is a cluster that answers the first requests with errors.
type electing struct {
	internalv1.MembershipClient
	errs  []error
	asked int
}

func (e *electing) Join(context.Context, *internalv1.JoinRequest, ...grpc.CallOption) (*internalv1.JoinResponse, error) {
	e.asked++
	if e.asked <= len(e.errs) {
		return nil, e.errs[e.asked-1]
	}
	return &internalv1.JoinResponse{MemberId: "c2"}, nil
}

// TestJoinDuringElection checks that a request is repeated while the cluster has no
// leader, and not after another error.
func TestJoinDuringElection(t *testing.T) {
	lost, none := apierr.New(apierr.ErrTimeout, "the write may or may not have been done"), apierr.Unavailable("no leader is known")
	for _, tt := range []struct {
		name  string
		errs  []error
		asked int
	}{
		{"no leader", []error{none, lost, none}, 4},
		{"refused", []error{apierr.New(apierr.ErrForbidden, "unknown join token")}, 1},
		{"no connection", []error{errors.Join(none, &dialerr.Error{Stage: dialerr.Handshake})}, 1},
		{"no leader for long", slices.Repeat([]error{none}, 1000), int(answerTimeout / retryAfter)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), answerTimeout-retryAfter/2)
				defer cancel()
				cluster := &electing{errs: tt.errs}
				var answer *internalv1.JoinResponse
				err := request(ctx, cluster, func(ctx context.Context, c internalv1.MembershipClient) (err error) {
					answer, err = c.Join(ctx, nil)
					return err
				})
				if cluster.asked != tt.asked || (err == nil) != (tt.asked > len(tt.errs)) || err == nil && answer.GetMemberId() != "c2" {
					t.Errorf("asked %d times, want %d: %v, %v", cluster.asked, tt.asked, answer, err)
				}
			})
		})
	}
}

func TestAddresses(t *testing.T) {
	for _, list := range []string{"c1", "c1:7443,c2", "", ":7443", "https://c1:7443"} {
		if got, err := Addresses(list); err == nil || !strings.Contains(err.Error(), "must be HOST:PORT") {
			t.Errorf("Addresses(%q) = %v, %v; want an error that asks for HOST:PORT", list, got, err)
		}
	}
	if got, err := Addresses("c1:7443,[fd00::1]:7443"); err != nil || len(got) != 2 {
		t.Errorf("%v, %v", got, err)
	}
}

func TestOtherHTTPServer(t *testing.T) {
	refusing := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		return apierr.Unauthorized("")
	}))
	tests := []struct {
		name    string
		handler http.Handler
		want    bool
	}{
		{"an HTTP server", http.NotFoundHandler(), true},
		{"a gRPC server that refuses", refusing, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			server := httptest.NewUnstartedServer(tt.handler)
			server.EnableHTTP2 = true
			server.StartTLS()
			defer server.Close()
			creds := credentials.NewTLS(server.Client().Transport.(*http.Transport).TLSClientConfig)
			conn, err := grpc.NewClient(server.Listener.Addr().String(),
				grpc.WithTransportCredentials(creds), grpc.WithUnaryInterceptor(requireGRPC))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			_, err = internalv1.NewMembershipClient(conn).Join(t.Context(), &internalv1.JoinRequest{})

			if got := errors.Is(err, errNotGRPC); err == nil || got != tt.want {
				t.Errorf("Join returned %v; is errNotGRPC: %v, want %v", err, got, tt.want)
			}
		})
	}
}
