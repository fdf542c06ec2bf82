// Package ingress assembles ingressd, the reverse proxy that serves Ingresses and Gateways: feed gets the configuration
// and passes it to proxy, certs and zone.
package ingress

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/ingress/certs"
	"github.com/wherry-project/wherry/internal/ingress/feed"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/ingress/proxy"
	"github.com/wherry-project/wherry/internal/ingress/statedir"
	"github.com/wherry-project/wherry/internal/ingress/zone"
	"github.com/wherry-project/wherry/internal/routing"
)

// drainGrace is longer than the proxy's own limit for open requests.
const drainGrace = time.Minute

// Config configures ingressd.
type Config struct {
	API *kube.Client
	// Key seals the files in StateDir, the affinity cookies and the requests to auth-url. All replicas have the same key.
	Key      []byte
	StateDir string
	// HTTP, HTTPS, DNS and Status are the addresses to listen on, as HOST:PORT. The ports of Gateways get the host of HTTP.
	HTTP, HTTPS, DNS, Status string
	// MaxHeap is the size of the heap, in bytes, above which the proxy closes connections. 0 means no limit.
	MaxHeap int64

	Log       *slog.Logger
	AccessLog io.Writer
	Registry  *prometheus.Registry
}

// Run serves until ctx ends, and then finishes the open requests.
func Run(ctx context.Context, cfg Config) error {
	state, err := statedir.Open(cfg.StateDir, cfg.Key)
	if err != nil {
		return fmt.Errorf("open the state directory: %w", err)
	}
	host, _, err := net.SplitHostPort(cfg.HTTP)
	if err != nil {
		return err
	}
	var plain, secure, status net.Listener
	for l, address := range map[*net.Listener]string{&plain: cfg.HTTP, &secure: cfg.HTTPS, &status: cfg.Status} {
		if *l, err = new(net.ListenConfig).Listen(ctx, "tcp", address); err != nil {
			return err
		}
		defer (*l).Close()
	}
	certificates := certs.New(certs.Config{API: cfg.API, State: state, Log: cfg.Log, Registry: cfg.Registry})
	requests := proxy.New(proxy.Config{
		Log: cfg.Log, AccessLog: cfg.AccessLog, Registry: cfg.Registry, Key: cfg.Key, Certificates: certificates, MaxHeap: cfg.MaxHeap,
		Listen: func(podPort uint16) (net.Listener, error) {
			return new(net.ListenConfig).Listen(context.WithoutCancel(ctx), "tcp", net.JoinHostPort(host, strconv.Itoa(int(podPort))))
		},
	})
	defer requests.Close()
	names := zone.New(cfg.DNS, cfg.Log)
	routes := feed.New(feed.Config{API: cfg.API, State: state, Log: cfg.Log, Registry: cfg.Registry, Apply: func(c routing.Config) {
		certificates.Apply(c) // first, so that a new host is not served without its certificate
		requests.Apply(c)
		names.Apply(c)
	}})
	// The proxy stops first: while it drains, routes and certificates are still kept up to date.
	return daemon.Run(ctx, cfg.Log, nil,
		daemon.Ready("status", func(ctx context.Context) error { return serveStatus(ctx, status, routes, cfg.Registry) }),
		daemon.Ready("feed", routes.Run),
		daemon.Ready("certificates", certificates.Run),
		daemon.Ready("zone", names.Run),
		daemon.Part{Name: "proxy", Grace: drainGrace, Run: func(ctx context.Context, ready func()) error {
			if !routes.Wait(ctx, 0) { // meanwhile, connections wait in the kernel instead of getting 404
				return nil
			}
			ready()
			return requests.Serve(ctx, plain, secure, certificates.GetCertificate, certificates.Challenges)
		}},
	)
}
