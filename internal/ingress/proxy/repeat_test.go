package proxy

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"testing"
	"testing/synctest"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestRepeatAfterClosedConnection sends a POST without a body on a connection that the endpoint closes.
func TestRepeatAfterClosedConnection(t *testing.T) {
	tests := []struct {
		name      string
		whileIdle bool
		want      bool
	}{
		{name: "closed just after the transport chose it", whileIdle: true, want: true},
		{name: "closed after the request arrived", whileIdle: false, want: false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					_, _ = http.ReadRequest(bufio.NewReader(server))
				}()
				transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
					return client, nil
				}}
				ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
					GotConn: func(httptrace.GotConnInfo) {
						synctest.Wait()
						if tt.whileIdle {
							server.Close()
							synctest.Wait()
						}
					},
				})
				request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://a.test/", nil)
				if err != nil {
					t.Fatal(err)
				}
				request, progress := traceSend(request)

				if res, err := transport.RoundTrip(request); err == nil {
					res.Body.Close()
					t.Fatal("the request succeeded")
				} else if got := mayRepeat(http.MethodPost, nil, progress); got != tt.want {
					t.Errorf("after %q, mayRepeat = %v, want %v", err, got, tt.want)
				}
			})
		})
	}
}
