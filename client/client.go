// Package client connects a Go program to the gRPC API of a Wherry cluster. Package wherryv1 has the services.
//
//	conn, err := client.Dial("")
//	if err != nil {
//		return err
//	}
//	defer conn.Close()
//	status, err := wherryv1.NewStatusClient(conn).GetStatus(ctx, &wherryv1.GetStatusRequest{})
//
// # Failover
//
// A connection uses one member at a time. It tries the members in their order, and does not wait longer than a quarter of
// a second for a member before it also tries the next. It changes to another member if its member closes the
// connection, is silent for 20 seconds during a call, or answers Unavailable or DeadlineExceeded. A member without a quorum
// does that after ten seconds. It still answers GetStatus and ExplainObject, and these calls then ask the other members too.
// Behind an HTTPS proxy, the connection changes its member only if the member cannot be reached.
//
// The failed call is repeated at another member only if it has no side effects and is not a stream. Otherwise the caller
// decides: a write may have happened, and a watch continues from its last resource version.
package client

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"
)

// port is the gRPC port of a member.
const port = "7443"

// Dial returns a connection to the cluster of a kubeconfig's current context, as that context's user. The first call connects.
// The options are applied after Dial's own.
//
// If kubeconfig is empty, Dial reads the files that $KUBECONFIG lists, or else ~/.kube/config, or else
// /etc/wherry/admin.kubeconfig. The members are those that [Cluster.Servers] finds, at port 7443.
//
// The user may have a client certificate and a token, in the kubeconfig or in files. Dial fails if the context has exec,
// auth-provider, username, impersonation, proxy-url or insecure-skip-tls-verify; [DialMembers] takes any credentials.
func Dial(kubeconfig string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	config, err := load(kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("read kubeconfig: %w", err)
	}
	addresses, credentials, err := config.current()
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	return DialMembers(addresses, append(credentials, options...)...)
}

// DialMembers returns a connection to the members at the addresses, each HOST:PORT. A host name may stand for several members.
//
// The options must include the transport credentials. All members are verified by one name: the ServerName of the TLS
// configuration, or else the first address's host. Every member's certificate has the name "kubernetes".
func DialMembers(addresses []string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	if len(addresses) == 0 {
		return nil, errors.New("no address of a member was given")
	}
	m := newMembers(addresses)
	retry := backoff.DefaultConfig
	retry.MaxDelay = 5 * time.Second
	defaults := []grpc.DialOption{
		grpc.WithResolvers(m),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: 20 * time.Second}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
	}
	if !m.proxied {
		defaults = append(defaults, grpc.WithNoProxy()) // $NO_PROXY may have the name, and gRPC would see only its addresses
	}
	// These come last, so that they see gRPC's own errors.
	failover := []grpc.DialOption{grpc.WithChainUnaryInterceptor(m.unary), grpc.WithChainStreamInterceptor(m.stream)}
	target := url.URL{Scheme: m.Scheme(), Path: "/" + addresses[0]}
	return grpc.NewClient(target.String(), slices.Concat(defaults, options, failover)...)
}

// Addresses returns the gRPC addresses of the members that a kubeconfig names by the URLs in servers.
func Addresses(servers []string) ([]string, error) {
	var addresses []string
	for _, server := range servers {
		u, err := url.Parse(server)
		if err != nil || u.Hostname() == "" {
			return nil, fmt.Errorf("the server %q is not an https address", server)
		}
		addresses = append(addresses, net.JoinHostPort(u.Hostname(), port))
	}
	return addresses, nil
}
