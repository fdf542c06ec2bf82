package kubelethttp

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestIdleConnectionsDoNotBlockThePort leaves more connections idle than the port allows.
func TestIdleConnectionsDoNotBlockThePort(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ca, err := pki.NewAuthority("test", time.Now())
		if err != nil {
			t.Fatal(err)
		}
		cfg := Config{
			TLS:     &tls.Config{Certificates: []tls.Certificate{pair(t, ca, pki.NodeRequest("n1", []string{"n1"}, nil))}},
			Healthy: func() error { return nil }, Metrics: http.NotFoundHandler(), Log: slog.New(slog.DiscardHandler),
		}
		ctx, cancel := context.WithCancel(t.Context())
		l, done := NewInside(), make(chan error, 1)
		go func() { done <- serve(ctx, cfg, l) }()
		defer func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		}()
		for i := range maxConns + 12 {
			transport := &http.Transport{
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
				DialContext:     func(ctx context.Context, _, _ string) (net.Conn, error) { return l.Dial(ctx) },
			}
			defer transport.CloseIdleConnections()
			// The fake clock advances only if the request is blocked.
			r, err := (&http.Client{Transport: transport, Timeout: time.Second}).Head("https://n1/healthz")
			if err != nil {
				t.Fatalf("with %d idle connections: %v", i, err)
			}
			r.Body.Close()
		}
	})
}
