package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"k8s.io/client-go/rest"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const grpcPort = "7443"

// connect opens a gRPC connection to the server in the kubeconfig, with its user's
// credentials. If the server's name has several addresses, it uses one that responds.
func (c *command) connect(address string) (*grpc.ClientConn, error) {
	config, err := c.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	if address == "" {
		if address, err = grpcAddress(config.Host); err != nil {
			return nil, err
		}
	}
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, fmt.Errorf("read the user's certificate from the kubeconfig: %w", err)
	}
	if tlsConfig == nil {
		if raw, err := c.flags.ToRawKubeConfigLoader().RawConfig(); err == nil && c.unconfigured(config, raw) {
			return nil, c.places.whyNone(os.Getenv)
		}
		return nil, fmt.Errorf("the kubeconfig's server %s does not use TLS: choose another with --kubeconfig or --context", config.Host)
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig)),
		grpc.WithDisableServiceConfig(), // avoids a DNS query at every start
		grpc.WithChainUnaryInterceptor(apierr.ClientUnary),
		grpc.WithChainStreamInterceptor(apierr.ClientStream),
	}
	if config.BearerToken != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer(config.BearerToken)))
	}
	return grpc.NewClient("dns:///"+address, options...)
}

// grpcAddress returns the gRPC address on the host of a kubeconfig's server.
func grpcAddress(server string) (string, error) {
	u, err := url.Parse(server)
	if err != nil || u.Hostname() == "" {
		return "", fmt.Errorf("the kubeconfig's server %q is not an https address", server)
	}
	return net.JoinHostPort(u.Hostname(), grpcPort), nil
}

// explain replaces gRPC's error for an unreachable server with the error that an HTTPS
// request would return, so that it is reported as kubectl reports it.
func explain(err error) error {
	if !errors.Is(err, apierr.ErrUnavailable) || !strings.Contains(err.Error(), "connection error: ") {
		return err
	}
	what := err.Error()
	if _, quoted, ok := strings.Cut(what, "desc = "); ok {
		if text, err := strconv.Unquote(quoted); err == nil {
			what = text
		}
	}
	server := "of the kubeconfig"
	if m := dialed.FindStringSubmatch(what); m != nil {
		server = m[1]
	}
	return &url.Error{Op: "dial", URL: "https://" + server, Err: errors.New(what)}
}

var dialed = regexp.MustCompile(`dial tcp (\S+:\d+): `)

type bearer string

// GetRequestMetadata returns the authorization header with the token.
func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

// RequireTransportSecurity returns true, so that the token is never sent unencrypted.
func (b bearer) RequireTransportSecurity() bool { return true }

// runOnCluster is run for a command that calls the Cluster service at *address.
func (c *command) runOnCluster(
	address *string, f func(context.Context, wherryv1.ClusterClient, []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		conn, err := c.connect(*address)
		if err != nil {
			return err
		}
		defer conn.Close()
		return f(ctx, wherryv1.NewClusterClient(conn), args)
	})
}
