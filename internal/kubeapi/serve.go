package kubeapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/wherry-project/wherry/internal/apiserver/connbudget"
)

const (
	headerWait = 30 * time.Second
	idleWait   = 3 * time.Minute
	// stopWait is how long running requests may take to finish when the server
	// stops.
	stopWait = 10 * time.Second
)

// stopKey is the context key of the context that ends when the server stops.
// Long-running requests end with it; other requests may finish.
type stopKey struct{}

// Run serves HTTPS (HTTP/1.1 and 2) on ln until ctx ends, waits for running
// requests to finish, and closes ln. The TLS configuration must request client
// certificates; Config.User verifies them.
func (s *Server) Run(ctx context.Context, ln net.Listener, t *tls.Config) error {
	srv := s.server(ctx)
	srv.TLSConfig = t.Clone()
	// With HTTP/2, a client sends all its requests over one connection.
	srv.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams: 1000,
		SendPingTimeout:      30 * time.Second,
		PingTimeout:          15 * time.Second,
	}
	served := make(chan error, 1)
	go func() { served <- connbudget.ServeTLS(srv, ln) }()
	select {
	case err := <-served:
		return fmt.Errorf("serve the Kubernetes API: %w", err)
	case <-ctx.Done():
	}
	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopWait)
	defer cancel()
	err := srv.Shutdown(late)
	if err != nil {
		err = errors.Join(fmt.Errorf("stop the Kubernetes API: %w", err), srv.Close())
	}
	_ = <-served
	return errors.Join(err, s.streamsEnd(late))
}

// streamsEnd waits for the handlers that hijacked their connections.
func (s *Server) streamsEnd(ctx context.Context) error {
	ended := make(chan struct{})
	go func() {
		s.long.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop the Kubernetes API: streams did not end in %v", stopWait)
	}
}

func (s *Server) server(ctx context.Context) *http.Server {
	base := context.WithValue(context.WithoutCancel(ctx), stopKey{}, ctx)
	limit := s.cfg.Limits.Time + headerWait
	return &http.Server{
		Handler:           s,
		ReadHeaderTimeout: headerWait,
		ReadTimeout:       limit,
		WriteTimeout:      limit,
		IdleTimeout:       idleWait,
		BaseContext:       func(net.Listener) context.Context { return base },
		ErrorLog:          log.New(logWriter{s.cfg.Log}, "", 0),
	}
}

// logWriter logs the HTTP server's messages about single connections at debug
// level.
type logWriter struct{ log *slog.Logger }

// Write implements io.Writer.
func (w logWriter) Write(p []byte) (int, error) {
	w.log.Debug("http server message", "message", string(p))
	return len(p), nil
}
