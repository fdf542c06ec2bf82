package streaming_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

// TestPortForwardOverChannels forwards to a closed port and to port 80, which echoes three bytes and then closes.
func TestPortForwardOverChannels(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := streaming.PortForward(w, r, func(_ context.Context, port uint16) (net.Conn, error) {
			if port != 80 {
				return nil, errors.New("no")
			}
			here, pod := net.Pipe()
			go func() {
				defer pod.Close()
				_, _ = io.CopyN(pod, pod, 3)
			}()
			return here, nil
		})
		if err != nil && !streaming.Answered(err) {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	}))
	defer srv.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dial := func(protocol, query string) (*websocket.Conn, error) {
		c, _, err := websocket.Dial(ctx, srv.URL+query, &websocket.DialOptions{HTTPClient: srv.Client(), Subprotocols: []string{protocol}})
		return c, err
	}
	for _, c := range []struct {
		protocol, send string
		want           []string
	}{
		{"v4.channel.k8s.io", "\x02abc",
			[]string{"\x00\x01\x02", "\x01\x01\x02", "\x02P\x00", "\x03P\x00", "\x01error forwarding port 513 to pod: no", "\x02abc"}},
		{"v4.base64.channel.k8s.io", "2YWJj",
			[]string{"0AQI=", "1AQI=", "2UAA=", "3UAA=", "1ZXJyb3IgZm9yd2FyZGluZyBwb3J0IDUxMyB0byBwb2Q6IG5v", "2YWJj"}},
	} {
		conn, err := dial(c.protocol, "?ports=513,80")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.CloseNow()
		for _, msg := range []string{"\x09lost", c.send} {
			if err := conn.Write(ctx, websocket.MessageBinary, []byte(msg)); err != nil {
				t.Fatal(err)
			}
		}
		for _, want := range c.want {
			if _, got, err := conn.Read(ctx); err != nil || string(got) != want {
				t.Fatalf("%s: %q, %v; want %q", c.protocol, got, err, want)
			}
		}
		if _, got, err := conn.Read(ctx); err == nil || ctx.Err() != nil {
			t.Errorf("%s: after the pod has closed: %q, %v", c.protocol, got, err)
		}
	}
	for _, query := range []string{"", "?ports=0", "?ports=65536", "?ports=80,", "?ports=1" + strings.Repeat("&ports=1", 32)} {
		if _, err := dial("v4.channel.k8s.io", query); err == nil || !strings.Contains(err.Error(), "400") {
			t.Errorf("query %q: %v, want status 400", query, err)
		}
	}
}
