package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client"
	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/dialerr"
)

// dialTimeout limits the wait for a member's machine, so that a command soon reports a cluster that is off.
const dialTimeout = 5 * time.Second

// connect opens a gRPC connection with the credentials of the kubeconfig's user: to the address or, if that is
// empty, to a member of the kubeconfig's cluster that responds.
func (s *session) connect(address string) (*grpc.ClientConn, error) {
	loader := s.flags.ToRawKubeConfigLoader()
	config, err := loader.ClientConfig() // ToRESTConfig would first search a member for HTTPS
	if err != nil {
		return nil, err
	}
	raw, err := loader.RawConfig()
	if err != nil {
		return nil, err
	}
	s.warnOfExpiry(config)
	addresses := []string{address}
	if address == "" {
		if addresses, err = client.Addresses(s.places.servers(config.Host, raw)); err != nil {
			return nil, fmt.Errorf("kubeconfig: %w", err)
		}
	}
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, fmt.Errorf("read the user's certificate from the kubeconfig: %w", err)
	}
	if tlsConfig == nil {
		if s.unconfigured(config, raw) {
			return nil, s.places.whyNone(os.Getenv)
		}
		return nil, fmt.Errorf("the kubeconfig's server %s does not use TLS: "+
			"choose another with --kubeconfig or --context", config.Host)
	}
	options := append(dialerr.Options(credentials.NewTLS(tlsConfig), directDialer(addresses[0])),
		grpc.WithChainUnaryInterceptor(apierr.ClientUnary),
		grpc.WithChainStreamInterceptor(apierr.ClientStream),
	)
	options = append(options, impersonation(config.Impersonate)...)
	headers, err := rest.HTTPWrappersForConfig(config, echoHeaders{})
	if err != nil {
		return nil, fmt.Errorf("read the user's credentials from the kubeconfig: %w", err)
	}
	options = append(options, grpc.WithPerRPCCredentials(bearer{headers, config.Host}))
	return client.DialMembers(addresses, options...)
}

// impersonation returns the options that make all calls act as another user, as --as asks for.
func impersonation(as rest.ImpersonationConfig) []grpc.DialOption {
	var pairs []string
	add := func(key string, values ...string) {
		for _, value := range values {
			if value != "" {
				pairs = append(pairs, key, value)
			}
		}
	}
	add("impersonate-user", as.UserName)
	add("impersonate-uid", as.UID)
	add("impersonate-group", as.Groups...)
	for key, values := range as.Extra {
		add("impersonate-extra-"+url.PathEscape(key), values...) // gRPC refuses the call if the key had to be escaped
	}
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(func(
			ctx context.Context, method string, request, response any, conn *grpc.ClientConn, next grpc.UnaryInvoker, o ...grpc.CallOption,
		) error {
			return next(metadata.AppendToOutgoingContext(ctx, pairs...), method, request, response, conn, o...)
		}),
		grpc.WithChainStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, o ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			return next(metadata.AppendToOutgoingContext(ctx, pairs...), desc, conn, method, o...)
		}),
	}
}

// directDialer returns nil if the environment names a proxy for an address, which only gRPC's own dialer uses.
func directDialer(address string) dialerr.Dialer {
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}})
	if proxy != nil || err != nil {
		return nil
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		return (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address)
	}
}

// stagePrefixes has gRPC's names of the stages of a connection.
var stagePrefixes = map[dialerr.Stage]string{
	dialerr.Dial:      "transport: Error while dialing",
	dialerr.Handshake: "transport: authentication handshake failed",
	dialerr.Preface:   "error reading server preface",
}

// explain replaces gRPC's error for an unreachable server with the error that an HTTPS
// request would return, so that it is reported as kubectl reports it.
func explain(err error) error {
	failure, ok := errors.AsType[*dialerr.Error](err)
	if !ok {
		return err
	}
	cause := fmt.Errorf("%s: %w", stagePrefixes[failure.Stage], failure.Cause)
	return &url.Error{Op: "dial", URL: "https://" + failure.Address, Err: cause}
}

// echoHeaders answers a request with the request's own headers, without sending it.
type echoHeaders struct{}

// RoundTrip implements http.RoundTripper.
func (echoHeaders) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Header: r.Header, Body: http.NoBody}, nil
}

// bearer gives gRPC calls the token that an HTTPS request would have: from the kubeconfig, a file, or a login
// plug-in.
type bearer struct {
	headers http.RoundTripper // client-go's wrappers around echoHeaders
	server  string
}

// GetRequestMetadata returns the authorization header, if the user has a token.
func (b bearer) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, b.server, nil)
	if err != nil {
		return nil, err
	}
	echo, err := b.headers.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	if value := echo.Header.Get("Authorization"); value != "" {
		values["authorization"] = value
	}
	return values, echo.Body.Close()
}

// RequireTransportSecurity returns true, so that the token is never sent unencrypted.
func (b bearer) RequireTransportSecurity() bool { return true }

// clusterService calls the Cluster service, for the commands below `wherry cluster` and `wherry user`.
type clusterService struct {
	*session
	address string // --grpc-address
}

// connected is run for a command that calls the service.
func (c *clusterService) connected(
	f func(context.Context, wherryv1.ClusterClient, []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		conn, err := c.connect(c.address)
		if err != nil {
			return err
		}
		defer conn.Close()
		return f(ctx, wherryv1.NewClusterClient(conn), args)
	})
}

// grpcAddressFlag adds the flag for the address that connect takes.
func grpcAddressFlag(flags *pflag.FlagSet, address *string) {
	flags.StringVar(address, "grpc-address", "",
		"HOST:PORT of a member's gRPC endpoint; default: port 7443 of the kubeconfig's server")
}
