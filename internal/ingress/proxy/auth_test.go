package proxy

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestBasicAuth(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		users := map[string]string{"ann": "$apr1$r31.abcZ$JCOBq2Y7RCr8Q23Y.IXfo0"}
		b.apply(&routing.Route{BasicAuth: &routing.BasicAuth{Realm: `my "site"`, Users: users}, Target: b.echo("web")})
		equalHeaders(t, "challenge", b.get("http://a.test/").Header, map[string]string{"WWW-Authenticate": `Basic realm="my \"site\""`})
		for credentials, want := range map[string]string{"ann:password": "web", "ann:Password": "401", "bob:password": "401"} {
			a := b.get("http://a.test/", "Authorization: Basic "+base64.StdEncoding.EncodeToString([]byte(credentials)))
			equal(t, credentials, a.result(), want)
			equal(t, "password at the backend", a.seen.Header.Get("Authorization"), "")
		}
	})
}

func TestExternalAuth(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		asked := make(chan *http.Request, 10)
		server := b.endpoint(func(w http.ResponseWriter, r *http.Request) {
			asked <- r
			var status int
			if _, err := fmt.Sscanf(r.Header.Get("Cookie"), "status=%d", &status); err != nil {
				<-r.Context().Done()
				panic(http.ErrAbortHandler) // a return would answer 200
			}
			for name, value := range map[string]string{
				"Remote-User": "ann", "Other": "1", "Set-Cookie": "session=1", "WWW-Authenticate": "Bearer", "Location": "/next",
			} {
				w.Header().Set(name, value)
			}
			w.WriteHeader(status)
		})
		web := b.echo("web")
		auth := routing.ExternalAuth{URL: "http://" + server + "/check?m=$request_method"}
		auth.ResponseHeaders = []string{"remote-user", "Remote-Groups"}
		signIn, ownWayBack, forward := auth, auth, auth
		forward.Forward = true
		signIn.SignIn, ownWayBack.SignIn = "https://$host/start?a=b", "https://login.test/?rd=$escaped_request_uri"
		b.apply(
			&routing.Route{Path: "/sign", ExternalAuth: &signIn, Target: web},
			&routing.Route{Path: "/forward", ExternalAuth: &forward, Target: web},
			&routing.Route{Path: "/own", ExternalAuth: &ownWayBack, Target: web},
			&routing.Route{ExternalAuth: &auth, Target: web},
		)

		a := b.do(http.MethodPost, "https://a.test/x/../y?z", strings.NewReader("data"), "Cookie: status=202", "Remote-User: root",
			"Remote_User: root", "Remote-Groups: admins", "X-Original-URL: https://public.test/", "X-Forwarded-Uri: /public",
			"Connection: Remote-User")
		equal(t, "body at the backend", a.seen.Body, "data")
		equalHeaders(t, "backend", a.seen.Header,
			map[string]string{"Remote-User": "ann", "Remote_User": "", "Remote-Groups": "", "Other": ""})
		equalHeaders(t, "client", a.Header, map[string]string{"Set-Cookie": "session=1", "Remote-User": ""})
		question := <-asked
		equal(t, "question", fmt.Sprint(question.Method, " ", question.RequestURI, " ", question.ContentLength), "GET /check?m=POST 0")
		equalHeaders(t, "question", question.Header, map[string]string{
			"X-Original-URL": "https://a.test/y?z", "X-Original-Method": "POST", "X-Auth-Request-Redirect": "/y?z", "Remote-Groups": "",
			"X-Forwarded-Uri": "/y?z", "X-Forwarded-Method": "POST", "X-Forwarded-Host": "a.test", "X-Forwarded-Proto": "https",
		})

		for _, c := range []struct{ path, status, want, header, value string }{
			{"/", "401", "401", "WWW-Authenticate", "Bearer"},
			{"/", "302", "500", "Location", ""},
			{"/", "404", "500", "Location", ""},
			{"/forward", "302", "302", "Location", "/next"},
			{"/forward", "303", "303", "Set-Cookie", "session=1"},
			{"/forward", "401", "401", "WWW-Authenticate", "Bearer"},
			{"/forward", "404", "404", "Remote-User", ""},
			{"/sign", "403", "403", "Set-Cookie", "session=1"},
			{"/sign?a&b", "401", "302", "Location", "https://a.test/start?a=b&rd=http%3A%2F%2Fa.test%2Fsign%3Fa%26b"},
			{"/own", "401", "302", "Location", "https://login.test/?rd=%2Fown"},
		} {
			a := b.get("http://a.test"+c.path, "Cookie: status="+c.status)
			equal(t, c.path+" after "+c.status, a.result(), c.want)
			equal(t, c.path+" after "+c.status, a.Header.Get(c.header), c.value)
			<-asked
			equal(t, "further questions", len(asked), 0)
		}

		start := time.Now()
		equal(t, "silent server", b.get("http://a.test/").result(), "500")
		equal(t, "wait for a silent server", time.Since(start), authTimeout)

		b.apply(&routing.Route{ExternalAuth: &routing.ExternalAuth{URL: "http://" + b.plain}, Target: web})
		start = time.Now()
		equal(t, "loop", b.get("http://a.test/").result(), "500")
		equal(t, "time in a loop", time.Since(start), 0)
	})
}

func TestClientCannotChooseTheAuthServer(t *testing.T) {
	for _, c := range []struct{ host, url, want string }{
		{"a.test", "http://$host/auth", "a.test:80"},
		{"a.test", "$scheme://auth.${http_host}$request_uri", "auth.a.test:80"},
		{"*.test", "http://auth.test/$host", "auth.test:80"},
		{"*.test", "http://$host/auth", ""},
		{"", "http://$best_http_host/auth", ""},
		{"a.test", "http://auth.$request_method/", ""},
		{"a.test", "http://auth$escaped_request_uri", ""},
		{"a.test", "http://$remote_addr/", ""},
	} {
		withFakeClock(t, func(t *testing.T, b *bed) {
			dialled := make(chan string, 2)
			b.dial = func(_ context.Context, address string, _ bool) (net.Conn, error) {
				dialled <- address
				return nil, errors.New("refused")
			}
			routes := []*routing.Route{{ExternalAuth: &routing.ExternalAuth{URL: c.url}}}
			b.Apply(routing.Config{Hosts: map[string]*routing.Host{c.host: {Namespaces: []string{"*"}, Routes: routes}}})
			equal(t, c.url, b.get("http://a.test:4711/@evil.test").result(), "500")
			dialled <- ""
			equal(t, c.url+" on "+c.host, <-dialled, c.want)
		})
	}
}

func TestEveryVariableIsKnown(t *testing.T) {
	q := &request{in: &http.Request{URL: new(url.URL)}}
	for name := range strings.FieldsSeq(routing.Variables) {
		_, known := q.variable(name)
		equal(t, name, known, true)
	}
}

func TestPrivateDestinationsAreRefused(t *testing.T) {
	b := newBed(t)
	b.dial = func(ctx context.Context, address string, restricted bool) (net.Conn, error) {
		return dial(context.WithoutCancel(ctx), address, restricted)
	}
	local := b.endpoint(echo("web"))
	b.backends["external"] = &routing.Backend{Endpoints: []string{local}, External: true}
	pod := b.backend("pod", local)
	b.apply(
		&routing.Route{Path: "/external", Target: routing.Target{Backend: "external"}},
		&routing.Route{Path: "/auth", ExternalAuth: &routing.ExternalAuth{URL: "http://" + local}, Target: pod},
		&routing.Route{Target: pod},
	)
	equal(t, "pod", b.get("http://a.test/").result(), "web")
	equal(t, "ExternalName", b.get("http://a.test/external").result(), "502")
	equal(t, "authentication", b.get("http://a.test/auth").result(), "500")

	for address, allowed := range map[string]bool{
		"10.0.0.1:80": true, "[fd00::1]:80": true, "10.0.0.1:10254": false, "169.254.169.254:80": false, "0.0.0.0:80": false,
		"[::]:80": false, "[::1]:80": false, "[::ffff:127.0.0.1]:80": false, "[fe80::1%eth0]:80": false,
	} {
		equal(t, address, checkDestination(address) == nil, allowed)
	}
}

func TestAuthServerGetsEveryHeaderOfTheBackend(t *testing.T) {
	b := newBed(t)
	r := rule("/", b.echo("app"))
	r.ExternalAuth = &routing.ExternalAuth{URL: "http://" + b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Area") == "admin" {
			w.WriteHeader(http.StatusForbidden)
		}
	})}
	b.serveRules(r)
	for _, c := range []struct{ connection, want string }{
		{"keep-alive", "403"},
		{"keep-alive,\tX-Area", "app"},
		{"\u00a0X-Area", "403"},
		{"X-Area\u0085", "403"},
	} {
		a := b.get("http://a.test/", "X-Area: admin", "Connection: "+c.connection)
		if got, area := a.result(), a.seen.Header.Get("X-Area"); got != c.want || area != "" {
			t.Errorf("Connection %q: got %s with X-Area %q at the backend, want %s without it", c.connection, got, area, c.want)
		}
	}
}

// A proxy in front of the authentication server, here the Gateway itself, refuses gRPC's content type with the status 200.
func TestGRPCRefusalAdmitsNobody(t *testing.T) {
	b := newBed(t)
	p := b.serveRules()
	app := rule("/", b.echo("app"))
	app.ExternalAuth = &routing.ExternalAuth{URL: "http://" + b.address(1) + "/verify"}
	grpcApp := rule("/", b.echo("app"))
	grpcApp.ExternalAuth = app.ExternalAuth
	grpcApp.Conditions = &routing.Conditions{GRPC: true}
	server := rule("/verify", b.backend("auth", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Token") != "good" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})))
	p.host(1, "", "a.test", app)
	for _, c := range []struct {
		name        string
		routes      []*routing.Route
		token, want string
	}{
		{"the server has no route", nil, "bad", "500"},
		{"a GRPCRoute has the server's path", []*routing.Route{grpcApp}, "bad", "500"},
		{"the server refuses", []*routing.Route{server}, "bad", "401"},
		{"the server admits", []*routing.Route{server}, "good", "app"},
	} {
		p.host(1, "", "", c.routes...)
		p.apply()
		equal(t, c.name, b.get("http://a.test/", "Content-Type: application/grpc", "X-Token: "+c.token).result(), c.want)
	}
}

// Like Authelia's /api/verify, the server falls back on X-Forwarded-Host, and its rules exempt its own host.
func TestAuthServerBehindTheIngressChecksTheOriginalURL(t *testing.T) {
	b := newBed(t)
	asked := make(chan http.Header, 1)
	server := b.backend("auth", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.Header
		if strings.Contains(cmp.Or(r.Header.Get("X-Original-Url"), r.Header.Get("X-Forwarded-Host")), "a.test") {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	app := rule("/", b.echo("app"))
	p := b.serveRules()
	app.ExternalAuth = &routing.ExternalAuth{URL: "http://" + b.address(1) + "/verify"}
	p.host(1, "", "a.test", app)
	p.host(1, "", "", rule("/verify", server))
	p.apply()

	equal(t, "stranger", b.do(http.MethodPost, "http://a.test/x?y", nil, "X-Original-Seal: mine").result(), "401")
	equalHeaders(t, "question", <-asked, map[string]string{
		"X-Original-Url": "http://a.test/x?y", "X-Original-Method": "POST", "X-Original-Seal": "",
	})

	description := http.Header{"X-Original-Url": {"http://a.test/"}, "X-Original-Method": {"GET"}}
	seal := "X-Original-Seal: " + sealOf([]byte("key"), "auth.test", description)
	for _, c := range []struct{ name, host, url, seal, want string }{
		{"sealed", "auth.test", "http://a.test/", seal, "http://a.test/"},
		{"another URL", "auth.test", "http://a.test/admin", seal, ""},
		{"another server", "other.test", "http://a.test/", seal, ""},
		{"no seal", "auth.test", "http://a.test/", "X-Sent-From: " + sentFrom, ""},
	} {
		b.get("http://"+c.host+"/verify", "X-Original-Url: "+c.url, "X-Original-Method: GET", c.seal)
		equal(t, c.name, (<-asked).Get("X-Original-Url"), c.want)
	}
}

func TestAuthServerCannotAskForAnUpgrade(t *testing.T) {
	b := newBed(t)
	server := b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", "websocket")
	})
	auth := &routing.ExternalAuth{URL: "http://" + server, ResponseHeaders: []string{"connection", "upgrade"}}
	b.apply(&routing.Route{ExternalAuth: auth, Target: b.echo("app")})
	a := b.get("http://a.test/")
	equal(t, "result", a.result(), "app")
	equalHeaders(t, "backend", a.seen.Header, map[string]string{"Connection": "", "Upgrade": ""})
}
