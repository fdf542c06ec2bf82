package ingress

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// The ways by which an input reaches ingressd.
const (
	viaHTTP      byte = iota
	viaTLS            // after a handshake
	viaHandshake      // instead of a handshake
	viaStatus
	viaDNSOverTCP
	viaDNSOverUDP
	ways
)

// exposed returns hosts with every feature that works on the request of an unknown client.
func exposed(backend string) routing.Update {
	web := routing.Target{Backend: "web"}
	sticky := routing.Target{Backend: "web", Affinity: &routing.Affinity{Cookie: "route"}}
	routes := []*routing.Route{
		{Path: "/basic", BasicAuth: &routing.BasicAuth{Users: map[string]string{"anna": "{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk="}}},
		{Path: "/login", ExternalAuth: &routing.ExternalAuth{URL: "http://127.0.0.1:1/$request_uri"}},
		{Path: "/moved", Redirect: &routing.Redirect{URL: "https://$host/?from=$escaped_request_uri", Code: http.StatusFound}},
		{Path: "/canary", Target: sticky, Canary: &routing.Canary{
			Target: web, Header: "X-Canary", HeaderPattern: "(a?){1000}b", Cookie: "canary", WeightTotal: 100,
		}},
		{Path: "/rewrite/(.*)/(.*)", Match: routing.Regexp, Rewrite: "/$2/$1", Target: web},
	}
	for i := range 100 {
		routes = append(routes, &routing.Route{Path: fmt.Sprint("/regexp/.*(a?){500}", i), Match: routing.Regexp, Target: web})
	}
	fallback := &routing.Route{Target: web}
	for _, r := range append(slices.Clip(routes), fallback) {
		r.ConnectTimeout = 10 * time.Minute // a busy machine must not turn an answer into 504
	}
	return routing.Update{
		Revision: 1,
		Full:     true,
		Options:  &routing.Options{Zone: "home.arpa", ACME: routing.ACME{Server: "none://acme"}},
		Hosts: map[string]*routing.Host{
			routing.AnyHost: {Routes: routes, Default: fallback},
			"*.home.arpa":   {Namespaces: []string{"*"}},
			"acme.test":     {Namespaces: []string{"*"}, Managed: "acme.test"},
		},
		Backends: map[string]*routing.Backend{"web": {Endpoints: []string{backend}}},
	}
}

// dial connects by a way.
func (c Config) dial(way byte) (net.Conn, error) {
	switch way {
	case viaHTTP:
		return net.Dial("tcp", c.HTTP)
	case viaTLS:
		return tls.Dial("tcp", c.HTTPS, &tls.Config{InsecureSkipVerify: true})
	case viaHandshake:
		return net.Dial("tcp", c.HTTPS)
	case viaStatus:
		return net.Dial("tcp", c.Status)
	case viaDNSOverTCP:
		return net.Dial("tcp", c.DNS)
	default:
		return net.Dial("udp", c.DNS)
	}
}

// send sends an input, and returns the first bytes of the answer if they come in time. It then waits until ingressd has
// finished with the input. On a busy machine it may stop waiting too early, which only lowers the measured cost.
func (c Config) send(way byte, input []byte, patience time.Duration) ([]byte, error) {
	conn, err := c.dial(way)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return nil, err
	}
	// ingressd may close the connection at any time, or never answer.
	_, _ = conn.Write(input)
	answer := make([]byte, 4096)
	n, _ := conn.Read(answer)
	if err := conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return nil, err
	}
	if stream, ok := conn.(interface{ CloseWrite() error }); ok {
		_ = stream.CloseWrite()
		_, _ = io.Copy(io.Discard, conn)
	} else if n == 0 { // datagrams are answered in their order
		_, _ = conn.Write(query("last.home.arpa"))
		_, _ = conn.Read(answer)
	}
	return answer[:n], nil
}

func request(host, target string, headers ...string) []byte {
	return []byte(strings.Join(slices.Concat([]string{"GET " + target + " HTTP/1.1", "Host: " + host}, headers, []string{"", ""}), "\r\n"))
}

// query returns a DNS query of the type A, with the ID "id".
func query(name string) []byte {
	out := []byte("id\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00")
	for label := range strings.SplitSeq(name, ".") {
		out = append(append(out, byte(len(label))), label...)
	}
	return append(out, 0, 0, 1, 0, 1)
}

// recorder is a connection that only records what is written to it.
type recorder struct {
	net.Conn
	written []byte
}

func (r *recorder) Read([]byte) (int, error) { return 0, io.EOF }

func (r *recorder) Write(p []byte) (int, error) {
	r.written = append(r.written, p...)
	return len(p), nil
}

func clientHello(name string, protocols ...string) []byte {
	var r recorder
	_ = tls.Client(&r, &tls.Config{ServerName: name, NextProtos: protocols}).Handshake() // ends at the first read
	return r.written
}

// FuzzAnonymous sends bytes to every port of an ingressd, and bounds what each input may cost.
func FuzzAnonymous(f *testing.F) {
	backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	f.Cleanup(backend.Close)
	cfg := Config{StateDir: f.TempDir(), Log: slog.New(slog.DiscardHandler)}
	updates := make(chan routing.Update, 1)
	updates <- exposed(backend.Listener.Addr().String())
	start(f, &cfg, updates)
	await(f, "https://"+cfg.HTTPS, "status 200")
	testkit.Eventually(f, 2*time.Minute, func() error {
		_, err := cfg.send(viaDNSOverTCP, nil, 0)
		return err
	})

	const (
		serverHello        = "\x16\x03\x03"
		internalErrorAlert = "\x00\x02\x02\x50"
		// The preface of HTTP/2, empty settings, and the headers of GET http://a/.
		http2 = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00" +
			"\x00\x00\x06\x01\x05\x00\x00\x00\x01" + "\x82\x86\x84\x01\x01a"
	)
	long := strings.Repeat("a", 30<<10)
	deep := query(strings.Repeat("a.", 120) + "home.arpa")
	for _, seed := range []struct {
		way   byte
		input []byte
		// want is a part of the answer, which shows that the seed reaches its code.
		want string
	}{
		{viaHTTP, request("a", "/"+strings.Repeat("a//%2e;/../", 2500)), "HTTP/1.1 "},
		{viaHTTP, request("a", "/regexp/"+long), " 400 "},
		{viaHTTP, request("a", "/rewrite/"+strings.Repeat("a/", 500)), " 200 "},
		{viaHTTP, request("a", "/moved/"+strings.Repeat("%20", 9000)), " 302 "},
		{viaHTTP, request("a", "/login/"+long), " 500 "},
		{viaHTTP, request("a", "/basic", "Authorization: Basic YW5uYTph"+long), " 401 "},
		{viaHTTP, request("a", "/canary", "X-Canary: "+long), " 200 "},
		{viaHTTP, request("a", "/canary", "Cookie: "+strings.Repeat("route=a; ", 2900)), " 200 "},
		{viaHTTP, request("a", "/", "Connection: "+strings.Repeat("a,", 7000), "X-Forwarded-For: "+strings.Repeat("::1,", 3500)), " 200 "},
		{viaHTTP, request("acme.test", "/.well-known/acme-challenge/"+long), " 200 "},
		{viaHTTP, append(request("a", "/", "Transfer-Encoding: chunked"), strings.Repeat("1\r\na\r\n", 500)+"0\r\n\r\n"...), " 200 "},
		{viaTLS, request("a.home.arpa", "/"), " 200 "},
		{viaTLS, []byte(http2), "\x04\x00\x00\x00\x00\x00"},
		{viaHandshake, clientHello("acme.test"), serverHello},
		{viaHandshake, clientHello(strings.Repeat("A.", 7000) + "test"), serverHello},
		{viaHandshake, clientHello("a.home.arpa", append(slices.Repeat([]string{"a"}, 63), "h2")...), serverHello},
		{viaHandshake, clientHello("a.home.arpa", append(slices.Repeat([]string{"a"}, 7000), "h2")...), internalErrorAlert},
		{viaStatus, request("a", "/metrics"), " 200 "},
		{viaStatus, request("a", routing.AppliedPath+"?"+strings.Repeat("revision=1&", 700)), " 200 "},
		{viaDNSOverTCP, append([]byte{byte(len(deep) >> 8), byte(len(deep))}, deep...), "id\x84"},
		{viaDNSOverUDP, deep, "id\x84"},
	} {
		f.Add(seed.way, seed.input)
		if answer, err := cfg.send(seed.way, seed.input, 2*time.Minute); err != nil || !bytes.Contains(answer, []byte(seed.want)) {
			f.Errorf("the answer to %.60q is %.60q (%v), want %q", seed.input, answer, err, seed.want)
		}
	}

	f.Fuzz(func(t *testing.T, way byte, input []byte) {
		cost.Bound(t, func() {
			// The end of the input cancels a request, so it comes only if no answer has begun.
			if _, err := cfg.send(way%ways, input, 50*time.Millisecond); err != nil {
				t.Errorf("ingressd no longer answers: %v", err)
			}
		})
	})
}
