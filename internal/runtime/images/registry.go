package images

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	gcrname "github.com/google/go-containerregistry/pkg/name"
	gcr "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/outbound"
)

// transports has an HTTP transport for each registry with its own settings, by host[:port], and the
// default transport under "".
type transports struct {
	byHost map[string]*http.Transport
	plain  map[string]bool // registries for which HTTP is allowed
}

func newTransports(cfg Config) (*transports, error) {
	r := &transports{byHost: map[string]*http.Transport{"": newTransport(nil)}, plain: map[string]bool{}}
	for host, reg := range cfg.Registries {
		conf := &tls.Config{InsecureSkipVerify: reg.SkipVerify}
		if len(reg.CA) > 0 {
			pool, err := x509.SystemCertPool()
			if err != nil {
				pool = x509.NewCertPool()
			}
			if !pool.AppendCertsFromPEM(reg.CA) {
				return nil, fmt.Errorf("registry %s: ca contains no PEM certificate", host)
			}
			conf.RootCAs = pool
		}
		r.byHost[host] = newTransport(conf)
		r.plain[host] = reg.PlainHTTP
	}
	return r, nil
}

func newTransport(conf *tls.Config) *http.Transport {
	dialer := outbound.Dialer()
	dialer.Timeout = 15 * time.Second
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           dialer.DialContext,
		TLSClientConfig:       conf,
		TLSHandshakeTimeout:   15 * time.Second,
		ResponseHeaderTimeout: 30 * time.Second,
		IdleConnTimeout:       30 * time.Second,
		MaxIdleConnsPerHost:   8,
		ForceAttemptHTTP2:     true,
	}
}

func (r *transports) close() {
	for _, t := range r.byHost {
		t.CloseIdleConnections()
	}
}

// tripper sends requests to a registry and the hosts that it redirects to. It refuses unencrypted
// requests unless they are allowed, because the library would fall back to HTTP for any private
// address.
type tripper struct {
	base  http.RoundTripper
	plain map[string]bool
}

func (t tripper) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" && !t.plain[req.URL.Host] && !isLoopback(req.URL.Hostname()) {
		if req.Body != nil {
			req.Body.Close()
		}
		return nil, fmt.Errorf("plain HTTP is not allowed for registry %s; set plain-http for it in the node's configuration", req.URL.Host)
	}
	return t.base.RoundTrip(req)
}

func isLoopback(host string) bool {
	a, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && a.IsLoopback())
}

// repository is a source: one repository, accessed with one login.
type repository struct {
	name   gcrname.Repository
	puller *remote.Puller
}

func (r *transports) repository(name Reference, auth Auth, cfg Config) (*repository, error) {
	var opts []gcrname.Option
	if r.plain[name.Registry] {
		opts = append(opts, gcrname.Insecure)
	}
	repo, err := gcrname.NewRepository(name.Name(), opts...)
	if err != nil {
		return nil, fmt.Errorf("%w %q: %w", ErrInvalidName, name, err)
	}
	base := r.byHost[name.Registry]
	if base == nil {
		base = r.byHost[""]
	}
	puller, err := remote.NewPuller(
		remote.WithTransport(tripper{base, r.plain}),
		remote.WithAuth(authn.FromConfig(authn.AuthConfig{
			Username: auth.Username, Password: auth.Password,
			IdentityToken: auth.IdentityToken, RegistryToken: auth.RegistryToken,
		})),
		remote.WithPlatform(gcr.Platform{OS: cfg.OS, Architecture: cfg.Arch}),
		remote.WithJobs(cfg.Parallel),
		remote.WithUserAgent("wherry"),
		remote.WithRetryBackoff(remote.Backoff{Duration: 200 * time.Millisecond, Factor: 3, Jitter: 0.1, Steps: 3}),
	)
	if err != nil {
		return nil, err
	}
	return &repository{name: repo, puller: puller}, nil
}

// resolve asks the registry for the image for our platform, and for the digest of name, which may
// refer to an index.
func (r *repository) resolve(ctx context.Context, name Reference, cfg Config) (*bundle, string, error) {
	var ref gcrname.Reference = r.name.Tag(name.Tag)
	if name.Digest != "" {
		ref = r.name.Digest(name.Digest)
	}
	desc, err := r.puller.Get(ctx, ref)
	if err != nil {
		return nil, "", err
	}
	img, err := desc.Image()
	if err != nil {
		return nil, "", err
	}
	manifestRaw, err := img.RawManifest()
	if err != nil {
		return nil, "", err
	}
	parsed, err := img.Manifest()
	if err != nil {
		return nil, "", err
	}
	if parsed.Config.Size > maxDocument {
		return nil, "", fmt.Errorf("config has %d bytes; the maximum is %d", parsed.Config.Size, maxDocument)
	}
	configRaw, err := img.RawConfigFile()
	if err != nil {
		return nil, "", err
	}
	b, err := newBundle(manifestRaw, configRaw, cfg.OS, cfg.Arch)
	return b, desc.Digest.String(), err
}

// blob opens a blob of the repository.
func (r *repository) blob(ctx context.Context, d descriptor) (io.ReadCloser, error) {
	l, err := r.puller.Layer(ctx, r.name.Digest(d.Digest))
	if err != nil {
		return nil, err
	}
	return l.Compressed()
}

// retryable reports whether a retry may help: not if the registry answered with a permanent error.
func (r *repository) retryable(err error) bool {
	var said *transport.Error
	return !errors.As(err, &said) || said.Temporary()
}

// explain assigns an error kind to err, which occurred while pulling name. The registry's own
// message is retained.
func explain(name Reference, err error) error {
	var said *transport.Error
	var net net.Error
	kind := apierr.ErrInternal
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		kind = apierr.ErrTimeout
	case errors.As(err, &said):
		kind = kindOf(said.StatusCode)
	case errors.As(err, &net):
		kind = apierr.ErrUnavailable
	}
	return apierr.New(kind, "pull %s: %w", name, err)
}

func kindOf(status int) apierr.Kind {
	switch {
	case status == http.StatusNotFound:
		return apierr.ErrNotFound
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return apierr.ErrUnauthorized
	case status == http.StatusTooManyRequests:
		return apierr.ErrTooManyRequests
	case status >= 500:
		return apierr.ErrUnavailable
	}
	return apierr.ErrBadRequest
}
