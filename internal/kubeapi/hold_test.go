package kubeapi_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/kubeapi"
)

// TestHeldWatch checks that a watch ends when the client's credentials are no
// longer accepted, and that short requests do not call Hold.
func TestHeldWatch(t *testing.T) {
	held := make(chan context.CancelCauseFunc, 10)
	c := start(t, options{config: func(g *kubeapi.Config) {
		g.Hold = func(ctx context.Context, s *tls.ConnectionState) (context.Context, func()) {
			if s == nil || len(s.PeerCertificates) == 0 {
				t.Error("held without a certificate")
			}
			ctx, end := context.WithCancelCause(ctx)
			held <- end
			return ctx, func() { end(nil) }
		}
	}})
	client := c.client(t, nil)
	if _, err := client.CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	if len(held) != 0 {
		t.Error("a list is held")
	}
	w, err := client.CoreV1().ConfigMaps("default").Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	late := time.After(time.Minute)
	select {
	case end := <-held:
		end(errors.New("out"))
	case <-late:
		t.Fatal("the watch is not held")
	}
	for {
		select {
		case _, open := <-w.ResultChan():
			if !open {
				return
			}
		case <-late:
			t.Fatal("the watch did not end")
		}
	}
}

// closedConnection is the ResponseWriter of an HTTP/1 connection that a limit has just closed.
type closedConnection struct{ http.ResponseWriter }

func (closedConnection) SetReadDeadline(time.Time) error { return net.ErrClosed }

func TestRequestOfAClosedConnectionIsReleased(t *testing.T) {
	var cfg kubeapi.Config
	start(t, options{config: func(g *kubeapi.Config) { cfg = *g }})
	var held, released int
	cfg.Registry = nil
	cfg.Hold = func(ctx context.Context, _ *tls.ConnectionState) (context.Context, func()) {
		held++
		return ctx, func() { released++ }
	}
	watch := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/pods?watch=true", nil)
	kubeapi.New(cfg).ServeHTTP(closedConnection{httptest.NewRecorder()}, watch)
	if held != 1 || released != 1 {
		t.Errorf("the request was held %d times and released %d times, want once each", held, released)
	}
}
