// Package join sends a machine's request to join a cluster with a token, and explains
// why an address does not work.
package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/dialerr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/pki"
)

const (
	// connectTimeout is the time limit for connecting to one address, and answerTimeout the limit
	// for a join request.
	connectTimeout = 5 * time.Second
	answerTimeout  = time.Minute
	// retryAfter is the pause between two requests to a cluster that has no leader.
	retryAfter = 500 * time.Millisecond
)

// Addresses parses a list in the form that users write, HOST:PORT[,HOST:PORT…].
func Addresses(list string) ([]string, error) {
	all := strings.Split(list, ",")
	for _, a := range all {
		if host, port, err := net.SplitHostPort(a); err != nil || host == "" || port == "" {
			return nil, fmt.Errorf("address %q: must be HOST:PORT of a member, such as 10.0.0.1:7443", a)
		}
	}
	return all, nil
}

// Send sends the request to the first address that responds. If that member rejects the request,
// Send does not try the other addresses, because they would reject it too.
func Send(
	ctx context.Context, addresses []string, token pki.Token, r *internalv1.JoinRequest,
) (answer *internalv1.JoinResponse, err error) {
	r.Level = uint32(level.Newest)
	err = first(ctx, addresses, token, func(ctx context.Context, cluster internalv1.MembershipClient) (err error) {
		answer, err = cluster.Join(ctx, r)
		return err
	})
	return answer, err
}

// Check asks whether the cluster would admit a machine, like Send. It sets the token and the level in r.
func Check(
	ctx context.Context, addresses []string, token pki.Token, r *internalv1.CheckJoinRequest,
) (answer *internalv1.CheckJoinResponse, err error) {
	r.Token = token.Presented()
	r.Level = uint32(level.Newest)
	err = first(ctx, addresses, token, func(ctx context.Context, cluster internalv1.MembershipClient) (err error) {
		answer, err = cluster.CheckJoin(ctx, r)
		return err
	})
	return answer, err
}

// Source returns the address from which this machine connects to the first member that is reachable.
func Source(ctx context.Context, addresses []string) (netip.Addr, error) {
	var all error
	for _, a := range addresses {
		from, err := reach(ctx, a)
		if err == nil {
			return from, nil
		}
		all = errors.Join(all, fmt.Errorf("join at %s: %w", a, err))
	}
	return netip.Addr{}, all
}

// call is a request to a member.
type call func(context.Context, internalv1.MembershipClient) error

// first makes a call at the first address that responds.
func first(ctx context.Context, addresses []string, token pki.Token, c call) error {
	var all error
	for _, a := range addresses {
		err := send(ctx, a, token, c)
		if err == nil {
			return nil
		}
		err = fmt.Errorf("join at %s: %w", a, err)
		if !errors.Is(err, apierr.ErrUnavailable) && !errors.Is(err, apierr.ErrTimeout) {
			return err
		}
		all = errors.Join(all, err)
	}
	return all
}

func send(ctx context.Context, address string, token pki.Token, c call) error {
	if _, err := reach(ctx, address); err != nil {
		return err
	}
	options := dialerr.Options(credentials.NewTLS(pki.JoinConfig(token)), outbound.DialTCP)
	options = append(options, grpc.WithChainUnaryInterceptor(apierr.ClientUnary, requireGRPC))
	options = append(options, grpc.WithDisableServiceConfig())
	conn, err := grpc.NewClient("dns:///"+address, options...)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return explain(request(ctx, internalv1.NewMembershipClient(conn), c))
}

// request makes a call, and repeats it while the cluster elects a leader, as it
// may do after another member was added. A repeated join has the same key, so the
// cluster gives it the same identity.
func request(ctx context.Context, cluster internalv1.MembershipClient, c call) error {
	for {
		err := c(ctx, cluster)
		if !leaderless(err) || !wake.Sleep(ctx, retryAfter) {
			return err
		}
	}
}

// leaderless reports whether a member was reached, but could not serve the request.
func leaderless(err error) bool {
	if _, unreached := errors.AsType[*dialerr.Error](err); unreached {
		return false
	}
	return errors.Is(err, apierr.ErrTimeout) || errors.Is(err, apierr.ErrUnavailable)
}

// ErrNoStandbys is the error for a cluster that has not confirmed a request to join as a standby.
var ErrNoStandbys = errors.New("the cluster's version does not support a standby: upgrade its members first")

var errNotGRPC = errors.New("the server there does not speak gRPC: 6443 is the port of the Kubernetes API, " +
	"and machines join at 7443, or at the configured grpc-port")

// requireGRPC returns errNotGRPC for the answer of another HTTP server. gRPC derives a code from the HTTP
// status of such an answer, and delivers no metadata, whereas that of a gRPC server has the content type.
func requireGRPC(
	ctx context.Context, method string, request, reply any,
	cc *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	var header, trailer metadata.MD
	err := next(ctx, method, request, reply, cc, append(options, grpc.Header(&header), grpc.Trailer(&trailer))...)
	if len(header) > 0 || len(trailer) > 0 {
		return err
	}
	switch status.Code(err) {
	case codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented, codes.Unknown, codes.Internal:
		return errNotGRPC
	}
	return err
}

// explain says what to do if the server belongs to another cluster.
func explain(err error) error {
	failure, ok := errors.AsType[*dialerr.Error](err)
	if !ok || !errors.Is(failure.Cause, pki.ErrTokenWrongCA) {
		return err
	}
	return apierr.Unavailable("%w, or for a CA that was replaced: check the address, or create a token there with "+
		"`wherry cluster token create`", pki.ErrTokenWrongCA)
}

// reach connects, and returns the local address of the connection, or an error that says what to check.
func reach(ctx context.Context, address string) (from netip.Addr, err error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := outbound.DialTCP(ctx, address)
	if err == nil {
		return conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap(), conn.Close()
	}
	host, port, _ := net.SplitHostPort(address) // already parsed by the dialer
	var unknown *net.DNSError
	switch {
	case errors.As(err, &unknown):
		return from, apierr.Unavailable(
			"this machine cannot resolve the host name %q: use the member's IP address, or add the name to DNS or /etc/hosts", host)
	case errors.Is(err, syscall.ECONNREFUSED):
		return from, apierr.Unavailable(
			"the machine is reachable, but nothing listens on port %s: is controld running there? See `systemctl status controld`", port)
	}
	return from, apierr.Unavailable("no connection: check the address, and that no firewall blocks port %s (%w)", port, err)
}
