package proxy

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/testkit"
)

// nginxConfig has the servers that ingress-nginx makes of the Ingresses in serveLikeNginx, reduced to the directives that
// plain nginx knows. Its arguments are a directory, the address to listen on, and the backend.
const nginxConfig = `
daemon off;
master_process off;
pid %[1]s/pid;
events {}
http {
	access_log off;
	client_body_temp_path %[1]s/body;
	proxy_temp_path %[1]s/proxy;
	fastcgi_temp_path %[1]s/fastcgi;
	uwsgi_temp_path %[1]s/uwsgi;
	scgi_temp_path %[1]s/scgi;
	large_client_header_buffers 4 8k;
	port_in_redirect off;
	map $http_upgrade $connection_upgrade { default upgrade; "" ""; }
	upstream app { server %[3]s; }

	proxy_http_version 1.1;
	proxy_buffering off;
	proxy_redirect off;
	proxy_pass_header Server;
	proxy_set_header Host $http_host;
	proxy_set_header Upgrade $http_upgrade;
	proxy_set_header Connection $connection_upgrade;
	proxy_set_header X-Real-IP $remote_addr;
	proxy_set_header X-Forwarded-For $remote_addr;
	proxy_set_header X-Forwarded-Host $http_host;
	proxy_set_header X-Forwarded-Port 80;
	proxy_set_header X-Forwarded-Proto $scheme;
	proxy_set_header X-Forwarded-Scheme $scheme;
	proxy_set_header X-Scheme $scheme;
	proxy_set_header Proxy "";

	server { listen %[2]s default_server; return 404; }
	server { listen %[2]s; server_name plain.test same.test; location / { proxy_pass http://app; } }
	server {
		listen %[2]s; server_name guarded.test;
		location /admin/ { allow 10.0.0.0/8; deny all; proxy_pass http://app; }
		location = /admin { allow 10.0.0.0/8; deny all; proxy_pass http://app; }
		location / { proxy_pass http://app; }
	}
	server {
		listen %[2]s; server_name prefix.test;
		location /docs { proxy_pass http://app; }
		location /small/ { client_max_body_size 4; proxy_pass http://app; }
		location /moved/ { return 301 https://new.test$request_uri; }
		location / { return 404; }
	}
	server {
		listen %[2]s; server_name rewrite.test;
		location ~* "^/app(/|$)(.*)" { rewrite "(?i)/app(/|$)(.*)" /$2 break; proxy_pass http://app; }
		location ~* "^/sibling/[0-9]+" { proxy_pass http://app; }
		location ~* "^/query/(.*)" { rewrite "(?i)/query/(.*)" /index.php?page=$1 break; proxy_pass http://app; }
		location ~* "^/drop/(.*)" { rewrite "(?i)/drop/(.*)" /$1? break; proxy_pass http://app; }
		location ~* "^/old/(.*)" { rewrite "(?i)/old/(.*)" https://new.test/$1 break; proxy_pass http://app; }
		location ~* "^/ask/(.*)" { rewrite "(?i)/ask/(.*)" $scheme://$host/find?q=$1 break; proxy_pass http://app; }
		location ~* "^/fixed" { rewrite "(?i)/fixed" / break; proxy_pass http://app; }
		location ~* "^/wiki" { proxy_pass http://app; }
		location ~* "^/" { return 404; }
	}
	server { listen %[2]s; server_name pathless.test; location / { return 301 https://new.test/; } }
}
`

// serveLikeNginx serves the Ingresses of nginxConfig.
func serveLikeNginx(c *cluster, backend string) {
	at := netip.MustParseAddrPort(backend)
	c.add("services", "app", decode[corev1.Service](c.t, "spec: {ports: [{port: 80}]}"))
	c.slices["app"] = append(c.slices["app"], decode[discoveryv1.EndpointSlice](c.t,
		"{addressType: IPv4, ports: [{port: %d}], endpoints: [{addresses: [%s]}]}", at.Port(), at.Addr()))
	pathless := c.ingress("permanent-redirect=https://new.test/", "pathless.test Prefix / app")
	pathless.Spec.Rules[0].HTTP = nil
	c.serve(
		c.ingress("", "plain.test Prefix / app, guarded.test Prefix / app, prefix.test ImplementationSpecific /docs app"),
		c.ingress("rewrite-target=/", "same.test Prefix / app, rewrite.test ImplementationSpecific /fixed app"),
		c.ingress("allowlist-source-range=10.0.0.0/8", "guarded.test Prefix /admin app"),
		c.ingress("proxy-body-size=4", "prefix.test Prefix /small app"),
		c.ingress("permanent-redirect=https://new.test$request_uri", "prefix.test Prefix /moved app"),
		c.ingress("rewrite-target=/$2", "rewrite.test ImplementationSpecific /app(/|$)(.*) app"),
		c.ingress("", "rewrite.test ImplementationSpecific /sibling/[0-9]+ app"),
		c.ingress("rewrite-target=/index.php?page=$1", "rewrite.test ImplementationSpecific /query/(.*) app"),
		c.ingress("rewrite-target=/$1?", "rewrite.test ImplementationSpecific /drop/(.*) app"),
		c.ingress("rewrite-target=https://new.test/$1", "rewrite.test ImplementationSpecific /old/(.*) app"),
		c.ingress("rewrite-target=$scheme://$host/find?q=$1", "rewrite.test ImplementationSpecific /ask/(.*) app"),
		c.ingress("rewrite-target=/wiki", "rewrite.test ImplementationSpecific /wiki app"),
		pathless,
	)
}

// nginxCase is a request and the backend's answer. In both, LF stands for CRLF.
type nginxCase struct {
	name string
	// request lacks the header Host, and may be a bare target for a GET.
	request string
	host    string // without .test; plain by default
	answer  string // 200 by default
	// manual is set if the proxies differ. It is a part of the line in docs/reference/ingress.md that says so.
	manual string
}

const (
	onDots     = "`.` and `..` are resolved"
	onEscapes  = "Needless escapes such as `%61` are decoded"
	onReadings = "could reach another route"
	onHeaders  = "Headers with underscores are passed on"
	onHopByHop = "Headers that `Connection` names are removed"
	onChunks   = "A chunked upload stays chunked"
	onRewrite  = "A rewrite preserves `%2F`"
)

var nginxCases = []nginxCase{
	{name: "plain", request: "/a/b.css?v=1"},
	{name: "empty query", request: "/a?"},
	{name: "odd query", request: `/a?x=1;y=%zz&&z=/../|{"ü"}?`},
	{name: "two slashes", request: "/bucket/a//b"},
	{name: "two slashes at the start", request: "//key?a"},
	{name: "two slashes at the end", request: "/a//"},
	{name: "URL in the path", request: "/web/2020/https://example.org/a%20b"},
	{name: "escaped slash", request: "/projects/group%2Fname/%2f"},
	{name: "escaped dots and slash", request: "/api/file/..%2Fa"},
	{name: "escaped dots above the root", request: "/..%2Fetc"},
	{name: "carriage return", request: "/dav/Icon%0D"},
	{name: "line feed", request: "/dav/a%0Ab"},
	{name: "NUL", request: "/a%00"},
	{name: "other control characters", request: "/a%09%1B%7F"},
	{name: "escaped delimiters", request: "/a%3Fb%23c%25d%2Be%3B"},
	{name: "delimiters", request: "/a:b@c/d,e=f&g+h!$'()*[]"},
	{name: "parameters", request: "/shop;jsessionid=1/..;/a"},
	{name: "UTF-8 and Latin-1", request: "/caf%c3%a9/%E9"},
	{name: "names with dots", request: "/.git/..a/b../..."},
	{name: "invalid escape", request: "/100%"},
	{name: "long path", request: "/" + strings.Repeat("a%20", 1500)},
	{name: "absolute target", request: "http://plain.test/a?b"},
	{name: "dot segments", request: "/a/./b/../c", manual: onDots},
	{name: "dots above the root", request: "/../a"},
	{name: "needless escapes", request: "/%7Eann/%61", manual: onEscapes},
	{name: "unescaped bytes", request: `/a|b"ü\c`, manual: "bytes that a URL must not contain are escaped"},

	{name: "protected", host: "guarded", request: "/admin/a"},
	{name: "protected after two slashes", host: "guarded", request: "//admin//a"},
	{name: "protected after dots", host: "guarded", request: "/a/%2e%2e/admin/"},
	{name: "two slashes beside a protected path", host: "guarded", request: "/bucket/a//b"},
	{name: "odd bytes beside a protected path", host: "guarded", request: "/api/file/..%2FIcon%0D"},
	{name: "protected after escaped dots", host: "guarded", request: "/a/..%2Fadmin/", manual: onReadings},
	{name: "protected after a parameter", host: "guarded", request: "/a/..;/admin/", manual: onReadings},
	{name: "protected before a line end", host: "guarded", request: "/admin%0A", manual: onReadings},
	{name: "protected after a host", host: "guarded", request: "//a/admin", manual: "are merged if"},

	{name: "unknown host", host: "unknown", request: "/"},
	{name: "unknown path", host: "prefix", request: "/other"},
	{name: "below a path", host: "prefix", request: "/docs/a"},
	{name: "continued path", host: "prefix", request: "/docs2", manual: "`ImplementationSpecific` matches whole elements"},
	{name: "host in upper case", host: "PLAIN", request: "/", manual: "`Host` is passed on in lower case"},
	{name: "body at the limit", host: "prefix", request: "PUT /small/ HTTP/1.1\nContent-Length: 4\n\nfour"},
	{name: "body above the limit", host: "prefix", request: "PUT /small/ HTTP/1.1\nContent-Length: 5\n\nfive!"},
	{name: "redirect", host: "prefix", request: "/moved/a//b%20?c=%2F"},
	{name: "redirect without paths", host: "pathless", request: "/a?b"},

	{name: "target equals the path /", host: "same", request: "/css//site.css?v=1"},
	{name: "target equals the path", host: "rewrite", request: "/wiki/page"},
	{name: "target without groups", host: "rewrite", request: "/fixed/a?b"},
	{name: "group", host: "rewrite", request: "/APP/a%20b/caf%C3%A9?c=%20"},
	{name: "empty group", host: "rewrite", request: "/app"},
	{name: "group with delimiters", host: "rewrite", request: "/app/a%3Fb%23c%25d"},
	{name: "group with two slashes", host: "rewrite", request: "/app/a//b"},
	{name: "group with a carriage return", host: "rewrite", request: "/app/Icon%0D"},
	{name: "group with an escaped slash", host: "rewrite", request: "/app/a%2Fb", manual: onRewrite},
	{name: "group with a line feed", host: "rewrite", request: "/app/a%0Ab", manual: "refuses a path with `%0A`"},
	{name: "expression of another Ingress", host: "rewrite", request: "/sibling/7"},
	{name: "target with a query", host: "rewrite", request: "/query/a"},
	{name: "both with a query", host: "rewrite", request: "/query/a%20b%26c?d=e"},
	{name: "target drops the query", host: "rewrite", request: "/drop/a?b"},
	{name: "URL as the target", host: "rewrite", request: "/old/page?a=b"},
	{name: "URL with variables and a query", host: "rewrite", request: "/ask/a?b"},

	{name: "HEAD", request: "HEAD / HTTP/1.1\n\n", answer: "200 OK\nContent-Length: 7\n\n"},
	{name: "WebDAV", request: "PROPFIND /d HTTP/1.1\nDepth: 1\nContent-Length: 2\n\n<>", answer: "207 Multi\nContent-Length: 2\n\n<>"},
	{name: "method with a hyphen", request: "VERSION-CONTROL /d HTTP/1.1\n\n"},
	{name: "TRACE", request: "TRACE / HTTP/1.1\n\n", manual: "`TRACE` is passed on"},
	{name: "GET with a body", request: "GET /_search HTTP/1.1\nContent-Length: 2\n\n{}"},
	{name: "DELETE with a body", request: "DELETE /a HTTP/1.1\nContent-Length: 2\n\n{}"},
	{name: "empty PUT", request: "PUT /a HTTP/1.1\nContent-Length: 0\n\n"},
	{name: "empty DELETE", request: "DELETE /a HTTP/1.1\nContent-Length: 0\n\n", manual: "`Content-Length: 0`"},
	{name: "POST without a length", request: "POST /a HTTP/1.1\n\n", manual: "`Content-Length: 0`"},
	{name: "chunked upload", request: "PUT /f HTTP/1.1\nTransfer-Encoding: chunked\n\n5\nhello\n0\n\n", manual: onChunks},
	{name: "Expect", request: "PUT /f HTTP/1.1\nExpect: 100-continue\nContent-Length: 2\n\nhi"},
	{name: "HTTP/1.0", request: "GET / HTTP/1.0\n\n"},
	{name: "repeated headers", request: "GET / HTTP/1.1\nAccept: a\nAccept: b\nCookie: a=1\nCookie: b=\"2 3\"\n\n"},
	{name: "empty and binary values", request: "GET / HTTP/1.1\nX-Empty:\nX-Name: \xe9\tü\n\n"},
	{name: "conditions", request: "GET / HTTP/1.1\nRange: bytes=0-1\nIf-None-Match: \"a\"\nAccept-Encoding: gzip, br\n\n"},
	{name: "credentials", request: "GET / HTTP/1.1\nAuthorization: AWS4-HMAC-SHA256 a=b\nUser-Agent: a/1\n\n"},
	{name: "long cookie", request: "GET / HTTP/1.1\nCookie: a=" + strings.Repeat("b", 7000) + "\n\n"},
	{name: "forged address", request: "GET / HTTP/1.1\nX-Forwarded-For: 10.0.0.1\nX-Real-IP: 10.0.0.1\nProxy: a\n\n"},
	{name: "forged prefix", request: "GET / HTTP/1.1\nX-Forwarded-Prefix: /a\n\n", manual: "A client's own `X-Forwarded-*`"},
	{name: "underscore", request: "GET / HTTP/1.1\nApi_key: a\n\n", manual: onHeaders},
	{name: "spelling", request: "GET / HTTP/1.1\nx-SPELLING: a\n\n", manual: "Names of headers are capitalised"},
	{name: "hop-by-hop header", request: "GET / HTTP/1.1\nConnection: X-Hop\nX-Hop: 1\n\n", manual: onHopByHop},
	{name: "refused WebSocket", request: "GET / HTTP/1.1\nConnection: keep-alive, Upgrade\nUpgrade: websocket\n\n"},
	{name: "h2c", request: "GET / HTTP/1.1\nConnection: Upgrade\nUpgrade: h2c\n\n", manual: "`Upgrade: h2c` is ignored"},

	{name: "no content", request: "/", answer: "204 No Content\nX-A: b\n\n"},
	{name: "not modified", request: "/", answer: "304 Not Modified\nEtag: \"a\"\n\n"},
	{name: "partial content", request: "/", answer: "206 Partial\nContent-Range: bytes 0-1/9\nContent-Length: 2\n\nab"},
	{name: "relative redirect", request: "/", answer: "302 Found\nLocation: ../a b\nContent-Length: 0\n\n"},
	{name: "redirect to the pod", request: "/", answer: "301 Moved\nLocation: http://app/a\nContent-Length: 0\n\n"},
	{name: "unknown status", request: "/", answer: "599 Odd\nContent-Length: 2\n\nno"},
	{name: "no reason", request: "/", answer: "200\nContent-Length: 2\n\nok"},
	{name: "backend's error", request: "/", answer: "503 Busy\nRetry-After: 1\nServer: app\nContent-Length: 4\n\nbusy"},
	{name: "cookies", request: "/", answer: "200 OK\nSet-Cookie: a=1; Path=/\nSet-Cookie: b=\"ü 2\"\nContent-Length: 0\n\n"},
	{name: "challenges", request: "/", answer: "401 No\nWww-Authenticate: Negotiate\nWww-Authenticate: Basic\nContent-Length: 0\n\n"},
	{name: "body until the end", request: "/", answer: "200 OK\nContent-Type: text/plain\n\nuntil the end"},
	{name: "chunks", request: "/", answer: "200 OK\nTransfer-Encoding: chunked\n\n2;a=b\nab\n1\nc\n0\n\n"},
	{name: "compressed", request: "/", answer: "200 OK\nContent-Encoding: gzip\nContent-Length: 3\n\n\x1f\x8b\x08"},
	{name: "no type", request: "/", answer: "200 OK\nContent-Length: 6\n\n<html>"},
	{name: "truncated", request: "/", answer: "200 OK\nContent-Length: 9\n\nshort"},

	{name: "large headers", request: "/", answer: "200 OK\nX-A: " + strings.Repeat("a", 20000) + "\n\n", manual: "up to 128 KiB"},
	{name: "X-Accel-Redirect", request: "/", answer: "200 OK\nX-Accel-Expires: 1\nContent-Length: 0\n\n", manual: "`X-Accel-"},
}

// observation is what the backend and the client see of a case.
type observation struct {
	RequestLine, Spelling, RequestBody string
	RequestHeader                      http.Header
	Status                             int
	Header                             http.Header
	Body                               string
	Truncated                          bool
}

// scriptedBackend answers each request with the text that it takes from answers, and reports the request.
type scriptedBackend struct {
	answers chan string
	seen    chan observation
}

var spelling = regexp.MustCompile(`(?i)x-spelling`)

func (s scriptedBackend) serve(conn net.Conn) {
	defer conn.Close()
	var raw bytes.Buffer
	r, err := http.ReadRequest(bufio.NewReader(io.TeeReader(conn, &raw)))
	if err != nil {
		return // the client gets 502
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r.Header.Set("Host", r.Host)
	r.Header.Set("Transfer-Encoding", strings.Join(r.TransferEncoding, ","))
	r.Header.Set("Connection", strings.ToLower(r.Header.Get("Connection")))
	select {
	case answer := <-s.answers:
		s.seen <- observation{
			RequestLine:   r.Method + " " + r.RequestURI,
			Spelling:      spelling.FindString(raw.String()),
			RequestBody:   string(body),
			RequestHeader: r.Header,
		}
		wire{Conn: conn}.write("HTTP/1.1 " + strings.Replace(answer, "\n", "\nConnection: close\n", 1))
	default: // a second attempt gets no answer
	}
}

func startScriptedBackend(b *bed) (scriptedBackend, string) {
	s := scriptedBackend{answers: make(chan string, 1), seen: make(chan observation, 1)}
	l := b.net.listen(b.t)
	b.t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go s.serve(conn)
		}
	}()
	return s, l.Addr().String()
}

// observe sends a case through a proxy.
func (s scriptedBackend) observe(t *testing.T, address string, c nginxCase) observation {
	t.Helper()
	request := c.request
	if !strings.Contains(request, "\n") {
		request = "GET " + request + " HTTP/1.1\n\n"
	}
	conn, err := loopback{}.dial(t.Context(), address)
	check(t, err)
	defer conn.Close()
	s.answers <- cmp.Or(c.answer, "200 OK\nContent-Type: text/plain\nContent-Length: 2\n\nok")
	wire{Conn: conn}.write(strings.Replace(request, "\n", "\nHost: "+cmp.Or(c.host, "plain")+".test\n", 1))
	res, body, err := finalResponse(conn, strings.Fields(request)[0])

	var o observation
	select {
	case <-s.answers:
	case o = <-s.seen:
	}
	switch {
	case err != nil: // whether the header has arrived before that depends on the time
		o.Truncated = true
	case o.RequestLine == "" || res.StatusCode == http.StatusBadGateway: // each proxy has its own pages
		o.Status = res.StatusCode
		o.Header = http.Header{"Location": res.Header["Location"]}
	default:
		o.Status = res.StatusCode
		o.Header = res.Header
		o.Body = body
		o.Header.Del("Date")
		o.Header.Del("Connection")
		if strings.HasPrefix(o.Header.Get("Server"), "nginx") {
			o.Header.Del("Server")
		}
	}
	return o
}

func finalResponse(conn net.Conn, method string) (*http.Response, string, error) {
	reader := bufio.NewReader(conn)
	for {
		a, err := read(http.ReadResponse(reader, &http.Request{Method: method}))
		if err != nil || a.StatusCode != http.StatusContinue {
			return a.Response, a.body, err
		}
	}
}

// startNginx returns the address of an nginx that runs until the test ends.
func startNginx(t *testing.T, backend string) string {
	program, err := exec.LookPath("nginx")
	testkit.Needs(t, err == nil, "nginx is not installed: run scripts/deps.sh test")
	dir := t.TempDir()
	ip := testkit.Loopback()
	address := netip.AddrPortFrom(ip, testkit.FreePort(t, ip)).String()
	config := filepath.Join(dir, "nginx.conf")
	check(t, os.WriteFile(config, fmt.Appendf(nil, nginxConfig, dir, address, backend), 0o600))
	var log lockedBuffer
	cmd := exec.CommandContext(t.Context(), program, "-p", dir, "-c", config, "-e", "stderr")
	cmd.Stderr = &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it was killed
	testkit.Eventually(t, 2*time.Minute, func() error {
		conn, err := loopback{}.dial(t.Context(), address)
		if err != nil {
			return fmt.Errorf("%w; nginx says: %s", err, log.String())
		}
		return conn.Close()
	})
	return address
}

// TestSameAsNginx sends odd but legal requests and answers through ingressd and through nginx. They must agree, unless
// the manual names the difference.
func TestSameAsNginx(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/ingress.md")
	check(t, err)
	manual := strings.Join(strings.Fields(string(page)), " ")
	c := newCluster(t)
	backend, address := startScriptedBackend(c.bed)
	serveLikeNginx(c, address)
	nginx := startNginx(t, address)
	for _, tt := range nginxCases {
		t.Run(tt.name, func(t *testing.T) {
			diff := gocmp.Diff(backend.observe(t, nginx, tt), backend.observe(t, c.plain, tt))
			switch {
			case tt.manual == "" && diff != "":
				t.Errorf("%.200q differs; repair that, or name it in the manual (-nginx +ingressd):\n%s", tt.request, diff)
			case tt.manual != "" && diff == "":
				t.Errorf("%.200q does not differ; remove %q from the case and the manual", tt.request, tt.manual)
			case !strings.Contains(manual, tt.manual):
				t.Errorf("docs/reference/ingress.md lacks %q (-nginx +ingressd):\n%s", tt.manual, diff)
			}
		})
	}
}
