package streaming_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"k8s.io/client-go/tools/remotecommand"

	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

type connKey struct{}

// signalWriter reports each write.
type signalWriter chan struct{}

func (w signalWriter) Write(p []byte) (int, error) {
	w <- struct{}{}
	return len(p), nil
}

// A member that dies during an exec sends no Status.
func TestBrokenConnectionIsNoSuccess(t *testing.T) {
	for name, client := range clients() {
		t.Run(name, func(t *testing.T) {
			received, done := make(signalWriter, 1), make(chan struct{})
			srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer close(done)
				_ = streaming.Exec(w, r, streaming.Options{Stdout: true}, func(_ context.Context, s streaming.Streams) (int, error) {
					if _, err := io.WriteString(s.Stdout, "half a dump"); err != nil {
						return 0, err
					}
					<-received
					return 0, r.Context().Value(connKey{}).(net.Conn).Close()
				})
			}))
			srv.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
			srv.Start()
			defer srv.Close()
			u := &url.URL{Scheme: "http", Host: srv.Listener.Addr().String()}
			if err := client(t, u).StreamWithContext(t.Context(), remotecommand.StreamOptions{Stdout: received}); err == nil {
				t.Error("the client reports success")
			}
			<-done
		})
	}
}
