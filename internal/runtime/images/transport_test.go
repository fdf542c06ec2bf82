package images

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"testing"
)

func TestClientUsesNoPlainTLSConn(t *testing.T) {
	s := httptest.NewTLSServer(http.NotFoundHandler())
	defer s.Close()
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		if _, plain := info.Conn.(*tls.Conn); plain {
			t.Error("got a *tls.Conn, whose Close the server can block; want a connection from tlsclient")
		}
	}})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := &client{listed: map[string]Registry{req.URL.Host: {SkipVerify: true}}, transports: map[string]*http.Transport{}}
	defer c.close()
	resp, err := c.do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}
