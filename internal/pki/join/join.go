// Package join sends a machine's request to join a cluster with a token, and explains
// why an address does not work.
package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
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
			return nil, fmt.Errorf("address %q: must be HOST:PORT of a controld, such as 10.0.0.1:7443", a)
		}
	}
	return all, nil
}

// Send sends the request to the first address that responds. If that member rejects the request,
// Send does not try the other addresses, because they would reject it too.
func Send(ctx context.Context, addresses []string, token pki.Token, r *wherryv1.JoinRequest) (*wherryv1.JoinResponse, error) {
	var all error
	r.Level = uint32(level.Newest)
	for _, a := range addresses {
		answer, err := send(ctx, a, token, r)
		if err == nil {
			return answer, nil
		}
		err = fmt.Errorf("join at %s: %w", a, err)
		if !errors.Is(err, apierr.ErrUnavailable) && !errors.Is(err, apierr.ErrTimeout) {
			return nil, err
		}
		all = errors.Join(all, err)
	}
	return nil, all
}

func send(ctx context.Context, address string, token pki.Token, r *wherryv1.JoinRequest) (*wherryv1.JoinResponse, error) {
	if err := reach(ctx, address); err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("dns:///"+address, grpc.WithTransportCredentials(credentials.NewTLS(pki.JoinConfig(token))),
		grpc.WithContextDialer(outbound.DialTCP), grpc.WithUnaryInterceptor(apierr.ClientUnary))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	answer, err := request(ctx, wherryv1.NewClusterClient(conn), r)
	return answer, explain(err)
}

// request sends a join request, and repeats it while the cluster elects a leader, as it
// may do after another member was added. A repeated request has the same key, so the
// cluster gives it the same identity.
func request(ctx context.Context, cluster wherryv1.ClusterClient, r *wherryv1.JoinRequest) (*wherryv1.JoinResponse, error) {
	for {
		answer, err := cluster.Join(ctx, r)
		leaderless := errors.Is(err, apierr.ErrTimeout) ||
			errors.Is(err, apierr.ErrUnavailable) && !strings.Contains(err.Error(), "connection error: ")
		if !leaderless {
			return answer, err
		}
		if !wake.Sleep(ctx, retryAfter) {
			return nil, err
		}
	}
}

// explain adds a hint if a server other than a controld's gRPC server responded. gRPC
// has no code for this case, only this text.
func explain(err error) error {
	if err == nil || !strings.Contains(err.Error(), "unexpected content-type") {
		return err
	}
	return errors.New("the server there does not speak gRPC: 6443 is the port of the Kubernetes API, and machines join at 7443, " +
		"or at the configured grpc-port")
}

// reach tries to connect, to get an error that says what to check.
func reach(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := outbound.DialTCP(ctx, address)
	if err == nil {
		return conn.Close()
	}
	host, port, _ := net.SplitHostPort(address) // already parsed by the dialer
	var unknown *net.DNSError
	switch {
	case errors.As(err, &unknown):
		return apierr.Unavailable(
			"this machine cannot resolve the host name %q: use the controld's IP address, or add the name to DNS or /etc/hosts", host)
	case errors.Is(err, syscall.ECONNREFUSED):
		return apierr.Unavailable(
			"the machine is reachable, but nothing listens on port %s: is controld running there? See `systemctl status controld`", port)
	}
	return apierr.Unavailable("no connection: check the address, and that no firewall blocks port %s (%w)", port, err)
}
