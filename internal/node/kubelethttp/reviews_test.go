package kubelethttp

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"

	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// silentReviewer never answers, and counts the running reviews of tokens.
type silentReviewer struct {
	Reviewer
	running atomic.Int32
}

func (s *silentReviewer) ReviewToken(ctx context.Context, _ *authenticationv1.TokenReview) (*authenticationv1.TokenReview, error) {
	s.running.Add(1)
	defer s.running.Add(-1)
	<-ctx.Done()
	return nil, ctx.Err()
}

// Each review takes one of the API's slots in the node's name.
func TestWrongTokensTakeFewSlotsOfTheNode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ca, err := pki.NewAuthority("test", time.Now())
		if err != nil {
			t.Fatal(err)
		}
		silent := new(silentReviewer)
		cfg := Config{
			TLS:      &tls.Config{Certificates: []tls.Certificate{pair(t, ca, pki.NodeRequest("n1", []string{"n1"}, nil))}},
			Reviewer: silent, Metrics: http.NotFoundHandler(), Log: slog.New(slog.DiscardHandler),
		}
		ctx, cancel := context.WithCancel(t.Context())
		l := NewInside()
		done := make(chan error, 1)
		go func() { done <- serve(ctx, cfg, l) }()
		var conns []net.Conn
		send := func(header string) {
			raw, err := l.Dial(ctx)
			if err != nil {
				t.Fatal(err)
			}
			conns = append(conns, raw)
			fmt.Fprintf(tls.Client(raw, &tls.Config{InsecureSkipVerify: true}), "GET /healthz HTTP/1.1\r\nHost: n1\r\n%s", header)
			synctest.Wait()
		}

		for range maxConns { // net/http does not notice that the connection of a request with an unread body is closed
			send("Authorization: Bearer wrong\r\nContent-Length: 1\r\n\r\n")
		}
		if n := silent.running.Load(); n == 0 || n > 4 {
			t.Errorf("%d reviews run at once, want 1 to 4", n)
		}
		for range maxConns { // these displace the first connections
			send("")
		}
		if n := silent.running.Load(); n != 0 {
			t.Errorf("%d reviews run for closed connections", n)
		}

		for _, c := range conns {
			c.Close()
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
