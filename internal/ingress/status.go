package ingress

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/ingress/feed"
	"github.com/wherry-project/wherry/internal/routing"
)

// Limits of the status port, which every pod can reach.
const (
	maxStatusConnections = 256
	statusTimeout        = 30 * time.Second
)

// serveStatus serves routing.StatusPort until ctx ends.
func serveStatus(ctx context.Context, l net.Listener, routes *feed.Feed, registry *prometheus.Registry) error {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", telemetry.PublicHandler(registry))
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if !routes.Ready() {
			http.Error(w, "no routes yet: the control plane has not answered", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET "+routing.AppliedPath, func(w http.ResponseWriter, r *http.Request) {
		revision, err := strconv.ParseUint(r.URL.Query().Get("revision"), 10, 64)
		if err != nil {
			http.Error(w, "revision: must be a number", http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), statusTimeout)
		defer cancel()
		if !routes.Wait(ctx, revision) {
			http.Error(w, "the revision has not arrived", http.StatusGatewayTimeout)
		}
	})
	server := &http.Server{
		Handler: mux, MaxHeaderBytes: 4 << 10, ReadTimeout: 2 * statusTimeout, WriteTimeout: 2 * statusTimeout,
		ConnContext: connlimit.UntilClosed,
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(connlimit.Listener(l, maxStatusConnections)); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s: %w", l.Addr(), err)
	}
	return nil
}
