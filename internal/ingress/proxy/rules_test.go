package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

func filtered(r *routing.Route, f routing.Filters) *routing.Route {
	r.Filters = &f
	return r
}

func TestConditions(t *testing.T) {
	for _, padding := range []int{0, indexFrom} {
		b := newBed(t)
		when := func(path, name string, c routing.Conditions) *routing.Route {
			r := rule(path, b.echo(name))
			r.Conditions = &c
			return r
		}
		full := rule("/v[0-9]", b.echo("full"))
		full.Match = routing.Full
		routes := []*routing.Route{
			when("/admin", "admin", routing.Conditions{Headers: []routing.ValueMatch{{Name: "Role", Value: "a,b"}}}),
			when("/", "put", routing.Conditions{Method: "PUT"}),
			when("/q", "query", routing.Conditions{Query: []routing.ValueMatch{{Name: "a b", Value: "x.;", Regexp: true}}}),
			when("/broken", "broken", routing.Conditions{Query: []routing.ValueMatch{{Name: "a", Value: "(", Regexp: true}}}),
			full, rule("/v1", b.echo("v1")), rule("/", b.echo("rest")),
		}
		for range padding {
			routes = append(routes, rule("/never"))
		}
		b.serveRules(routes...)
		for _, c := range []struct{ method, target, headers, want string }{
			{"GET", "/admin", "Role: a|Role: b", "admin"}, {"PUT", "/admin", "Role: a,b", "admin"}, {"GET", "/admin", "Role: a", "rest"},
			{"GET", "/admin%2Fx", "Role: a,b", "400"}, {"GET", "/admin%2Fx", "", "rest"}, {"PUT", "/q?a+b=xy;", "", "put"},
			{"GET", "/q?a+b=x%79;&a+b=z", "", "query"}, {"GET", "/q?a+b=z&a+b=xy;", "", "rest"}, {"GET", "/q?a+b=xy;z", "", "rest"},
			{"GET", "/v1", "", "full"}, {"GET", "/V1", "", "rest"}, {"GET", "/v1/a", "", "v1"}, {"GET", "/broken", "", "503"},
		} {
			a := b.do(c.method, "http://a.test"+c.target, nil, strings.Split(c.headers, "|")...)
			equal(t, fmt.Sprint(padding, c), a.result(), c.want)
		}
	}
}

func TestAmbiguousRequestDoesNotPassAProtectedRoute(t *testing.T) {
	b := newBed(t)
	protected := func(path string, c routing.Conditions) *routing.Route {
		r := rule(path, b.echo("protected"))
		r.Source.Name = "protected"
		r.Allow = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
		r.Conditions = &c
		return r
	}
	admin := []routing.ValueMatch{{Name: "X-Do", Value: "admin"}}
	view := func(path string) *routing.Route {
		r := rule(path, b.echo("open"))
		r.Conditions = &routing.Conditions{Query: []routing.ValueMatch{{Name: "X-Do", Value: "view"}}}
		return r
	}
	weaker := protected("/weaker", routing.Conditions{})
	weaker.Allow = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	b.serveRules(
		view("/later"), protected("/later", routing.Conditions{Query: admin}),
		view("/rest"), protected("/rest", routing.Conditions{}), view("/free"),
		protected("/weaker", routing.Conditions{Query: admin}), weaker,
		protected("/post", routing.Conditions{Method: "POST"}), protected("/get", routing.Conditions{Method: "GET"}),
		protected("/query", routing.Conditions{Query: admin}), protected("/header", routing.Conditions{Headers: admin}),
		protected("/both", routing.Conditions{Method: "POST", Headers: admin}),
		protected("/own", routing.Conditions{Method: "GET", Query: admin}), protected("/own", routing.Conditions{}),
		rule("/", b.echo("open")))
	for _, c := range []struct{ method, target, headers, want string }{
		{"POST", "/post", "", "403"}, {"post", "/post", "", "400"}, {"GET", "/post", "", "open"}, {"HEAD", "/get", "", "400"},
		{"GET", "/query?X-Do=admin&X-Do=x", "", "403"}, {"GET", "/query?X-Do=x&X-D%6f=admin", "", "400"},
		{"GET", "/query?a=1;X-Do=admin", "", "400"}, {"GET", "/query?X-Do=admin;a=1", "", "400"},
		{"GET", "/query?X-Do=x&a=1&a=2;3", "", "open"},
		{"GET", "/header", "X-Do: admin|X-Do: admin", "400"}, {"GET", "/header", "X_Do: admin", "400"},
		{"GET", "/header", "X-Do: x|A_B: 1|C: 1|C: 2", "open"}, {"GET", "/both", "X_Do: admin", "open"},
		{"GET", "/own?X-Do=x&X-Do=admin", "", "403"}, {"GET", "/weaker?X-Do=x&X-Do=admin", "", "400"},
		{"GET", "/later?X-Do=view&X-Do=admin", "", "400"}, {"GET", "/rest?X-Do=view&X-Do=admin", "", "400"},
		{"GET", "/rest?X-Do=view", "", "open"}, {"GET", "/free?X-Do=view&X-Do=admin", "", "open"},
		{"GET", "/query?X-Do=admin%0a", "", "400"}, {"GET", "/query?X-Do=%61dmin%", "", "400"},
	} {
		a := b.do(c.method, "http://a.test"+c.target, nil, strings.Split(c.headers, "|")...)
		equal(t, fmt.Sprint(c), a.result(), c.want)
	}
}

func listenerWith(routes ...*routing.Route) *listener {
	p := new(bed).plan()
	p.port(1, "home", 80, "HTTP")
	p.host(1, "", "", routes...)
	return newTable(p.Config, &table{}).ports[1].listeners[""]
}

func TestCostlyRoutesStopOnlyTheirNamespace(t *testing.T) {
	in := func(namespace string, match routing.Match, path string) *routing.Route {
		r := rule(path, routing.Target{Backend: "web"})
		r.Source.Namespace = namespace
		r.Match = match
		return r
	}
	costly := in("evil", routing.Full, `/(?:.*a?){300}N`)
	l := listenerWith(costly, costly, costly, costly, in("evil", routing.Prefix, "/"), in("victim", routing.Full, "/a+"))
	find := func(path string) (*route, error) {
		m := matcher{listener: l, name: "a.test", request: &http.Request{}}
		defer func() { equal(t, "steps are bounded", m.steps < maxSteps*5/4, true) }()
		return m.route(urlpath.Path{Decoded: path})
	}
	long := "/" + strings.Repeat("a", 1000)
	r, err := find(long)
	check(t, err)
	equal(t, "namespace", r.Source.Namespace, "victim")
	_, err = find(long + "b")
	equal(t, "a path that only the costly namespace serves", err, errTooCostly)
}

func TestCostlyRequestPassesNoProtectedRoute(t *testing.T) {
	costly := &routing.Route{Source: routing.Source{Namespace: "net"}, Match: routing.Full, Path: `/(?:.*a?){300}N`}
	costly.Backends = make([]routing.WeightedBackend, 1)
	protected := rule("/", routing.Target{Backend: "web"})
	protected.Source = costly.Source
	protected.BasicAuth = &routing.BasicAuth{}
	open := rule("/", routing.Target{Backend: "web"})
	m := matcher{listener: listenerWith(costly, costly, costly, costly, protected, open), name: "a.test", request: &http.Request{}}
	_, err := m.route(urlpath.Path{Decoded: "/" + strings.Repeat("a", 1000)})
	equal(t, "error", err, errAmbiguousRequest)
}

func TestConditionsAreMetered(t *testing.T) {
	r := rule("/", routing.Target{Backend: "web"})
	r.Conditions = &routing.Conditions{Headers: slices.Repeat([]routing.ValueMatch{{Name: "A", Value: "b"}}, 16)}
	l := listenerWith(append(slices.Repeat([]*routing.Route{r}, 1000), rule("/", r.Backends[0].Target))...)
	for readings, want := range map[int]error{0: nil, 60: errTooCostly} {
		m := matcher{listener: l, name: "a.test", request: &http.Request{}}
		_, err := m.route(urlpath.Path{Decoded: "/a", Readings: slices.Repeat([]string{"/b"}, readings)})
		equal(t, fmt.Sprint("error with ", readings, " readings"), err, want)
	}
}

func TestHeaderThatTheBackendMissesOpensNoRoute(t *testing.T) {
	b := newBed(t)
	app := b.echo("app")
	open := func(name, value string) *routing.Route {
		r := rule("/", app)
		r.Conditions = &routing.Conditions{Headers: []routing.ValueMatch{{Name: name, Value: value}}}
		return r
	}
	rest := rule("/", app)
	rest.BasicAuth = &routing.BasicAuth{}
	b.serveRules(open("X-Do", "view"), open("Upgrade", "websocket"), open("X-Real-Ip", "192.168.1.5"), rest)
	for _, c := range []struct{ headers, want string }{
		{"X-Do: view", "app"}, {"X-Do: view|Connection: X-Do", "400"}, {"X-Real-Ip: 192.168.1.5", "400"},
		{"Upgrade: websocket|Connection: keep-alive, Upgrade", "app"}, {"Upgrade: websocket", "400"},
		{"Upgrade: websocket|Connection: \u00a0Upgrade", "400"},
	} {
		equal(t, c.headers, b.get("http://a.test/admin", strings.Split(c.headers, "|")...).result(), c.want)
	}
}

// Many servers have gRPC and web pages on one port, and tell them apart by the content type.
func TestContentTypeThatTheBackendMissesOpensNoGRPCRoute(t *testing.T) {
	b := newBed(t)
	app := b.echo("app")
	calls := rule("/", app)
	calls.Conditions = &routing.Conditions{GRPC: true}
	pages := rule("/", app)
	pages.BasicAuth = &routing.BasicAuth{}
	b.serveRules(calls, pages)
	for _, tt := range []struct{ headers, want string }{
		{"Content-Type: text/html", "401"},
		{"Content-Type: application/grpc", "app"},
		{"Content-Type: application/grpc|Connection: Content-Type", "gRPC status 13"},
		{"Content-Type: application/grpc|Content-Type: text/html", "gRPC status 13"},
		{"Content-Type: application/grpc|Content_Type: text/html", "gRPC status 13"},
	} {
		a := b.get("http://a.test/admin", strings.Split(tt.headers, "|")...)
		got := a.result()
		if status := a.Header.Get("Grpc-Status"); status != "" {
			got = "gRPC status " + status
		}
		equal(t, fmt.Sprintf("%s (the backend got %q)", tt.headers, a.seen.Header["Content-Type"]), got, tt.want)
	}
}

func TestLookupDoesNotAllocate(t *testing.T) {
	var routes []*routing.Route
	for i := range 1000 {
		routes = append(routes, rule(fmt.Sprint("/app", i)))
	}
	s := &selection{listener: listenerWith(routes...), req: &request{host: "a.b.test", in: &http.Request{}}}
	// The count includes the proxies of earlier tests, which may still be shutting down. Many runs round their share down to 0.
	equal(t, "allocations", testing.AllocsPerRun(50_000, func() {
		if r, _ := s.routeOf(urlpath.Path{Decoded: "/app999/x"}); r.Route != routes[999] {
			t.Error("wrong route")
		}
	}), 0)
}

// FuzzFirstValues compares with net/url, for the queries that it accepts.
func FuzzFirstValues(f *testing.F) {
	for _, seed := range []string{"a=1&a=2", "a+b=%41&&=c&d", "a=%zz;b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, query string) {
		got := firstValues(query)
		want, err := url.ParseQuery(query)
		for name, values := range want {
			if err == nil && name != "" && got[name] != values[0] {
				t.Fatalf("%q: %q is %q, want %q", query, name, got[name], values[0])
			}
		}
	})
}

func TestHeaderFilters(t *testing.T) {
	b := newBed(t)
	r := filtered(rule("/", b.echo("web")), routing.Filters{
		RequestHeaders: &routing.HeaderChanges{
			Set: []routing.Header{
				{Name: "X-Set", Value: "route"}, {Name: "X-User", Value: "forged"}, {Name: "Host", Value: "inner"},
				{Name: "Upgrade", Value: "h2c"},
			},
			Add:    []routing.Header{{Name: "X-Add", Value: "route"}, {Name: "X_user", Value: "forged"}},
			Remove: []string{"X-Remove"},
		},
		ResponseHeaders: &routing.HeaderChanges{Set: []routing.Header{{Name: "X-Out", Value: "1"}, {Name: "Content-Length", Value: "1"}}},
	})
	r.Backends[0].Filters = &routing.Filters{RequestHeaders: &routing.HeaderChanges{Add: []routing.Header{{Name: "X-Add", Value: "share"}}}}
	r.ExternalAuth = &routing.ExternalAuth{
		URL:             "http://" + b.endpoint(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-User", "ann") }),
		ResponseHeaders: []string{"X-User"},
	}
	b.serveRules(r)
	a := b.get("http://a.test:1/", "X-Set: client", "X_Set: client", "X-Add: client", "X-Remove: 1", "X_Remove: 1", "Connection: X-Set")
	equalHeaders(t, "request", a.seen.Header, map[string]string{
		"X-Set": "route", "X_set": "", "X-Add": "client|route|share", "X-Remove": "", "X_remove": "", "X-User": "ann", "X_user": "",
		"Upgrade": "", "X-Forwarded-Port": "8000",
	})
	equal(t, "Host", a.seen.Host, "inner")
	equal(t, "response", a.Header.Get("X-Out"), "1")
}

func TestRewritesAndRedirects(t *testing.T) {
	b := newBed(t)
	web := b.echo("web")
	rewrite := func(from, to string, prefix bool) *routing.Route {
		return filtered(rule(from, web), routing.Filters{Rewrite: &routing.URLChange{Path: &to, Prefix: prefix, Hostname: "inner"}})
	}
	redirect := func(from string, to routing.URLRedirect) *routing.Route {
		to.Code = http.StatusSeeOther
		return filtered(rule(from), routing.Filters{Redirect: &to})
	}
	b.serveRules(
		rewrite("/a/b/", "/x$1/", true), rewrite("/strip", "/", true), rewrite("/full", "/one", false),
		redirect("/same", routing.URLRedirect{URLChange: routing.URLChange{Hostname: "b.test"}}),
		redirect("/tls", routing.URLRedirect{Scheme: "https"}), redirect("/80", routing.URLRedirect{Port: 80}),
		redirect("/both", routing.URLRedirect{Scheme: "https", Port: 8443, URLChange: routing.URLChange{Path: new(""), Prefix: true}}),
		redirect("/query", routing.URLRedirect{Port: 80, URLChange: routing.URLChange{Path: new("/in?to=a b&c=%2F"), Prefix: true}}),
		redirect("/app", routing.URLRedirect{Port: 80, URLChange: routing.URLChange{Path: new("/web/#/home")}}),
		rewrite("/feed", "/index.php?page=feed", false),
		rule("/none"), rewrite("/", "/root", true))
	for target, want := range map[string]string{
		"/a/b": "inner/x$1", "/a/%62/c%2Fd?q": "inner/x$1/c%2Fd?q", "/strip": "inner/", "/strip//c/": "inner/c/", "/full/c": "inner/one",
		"/other": "inner/root/other", "/a/b/c%2F..%2Fd": "400", "/none": "500",
		"/same?q": "303http://b.test:8000/same?q", "/tls": "303https://a.test/tls", "/80": "303http://a.test/80",
		"/both//evil.test": "303https://a.test:8443/evil.test",
		"/query/x%3Fy?q":   "303http://a.test/in/x%3Fy?to=a%20b&c=%2F",
		"/app?q":           "303http://a.test/web/?q#/home",
		"/feed?q":          "inner/index.php?page=feed&q",
	} {
		a := b.get("http://a.test" + target)
		got := a.seen.Host + a.seen.URI
		if a.StatusCode != http.StatusOK {
			got = a.result() + a.Header.Get("Location")
		}
		equal(t, target, got, want)
	}
}

func TestPreflightPrecedesAuthentication(t *testing.T) {
	b := newBed(t)
	r := filtered(rule("/", b.echo("web")), routing.Filters{CORS: &routing.CORS{AllowOrigins: []string{"*"}}})
	r.BasicAuth = &routing.BasicAuth{}
	b.serveRules(r)
	for method, want := range map[string]string{"OPTIONS": "204", "GET": "401"} {
		a := b.do(method, "http://a.test", nil, "Origin: https://b.test", "Access-Control-Request-Method: PUT")
		equal(t, method, a.result()+a.Header.Get("Access-Control-Allow-Origin"), want+"https://b.test")
	}
}

func TestWeightsAndAffinity(t *testing.T) {
	b := newBed(t)
	r := rule("/", b.echo("a"), b.echo("b"), routing.Target{}, b.backend("empty"))
	r.Backends[0].Weight = 7
	r.Backends[1].Affinity = &routing.Affinity{Cookie: "c"}
	r.Backends[2].Invalid = "no such Service"
	b.serveRules(r)
	counts := map[string]int{}
	var cookie string
	for range 100 {
		a := b.get("http://a.test")
		counts[a.result()]++
		if a.result() == "b" {
			cookie, _, _ = strings.Cut(a.Header.Get("Set-Cookie"), ";")
		}
	}
	for result, want := range map[string]int{"a": 70, "b": 10, "500": 10, "503": 10} {
		if got := counts[result]; got < want-4 || got > want+4 {
			t.Errorf("%s came %d times, want about %d", result, got, want)
		}
	}
	for range 10 {
		equal(t, "with a cookie", b.get("http://a.test", "Cookie: "+cookie).result(), "b")
	}
}

func TestGRPCRoute(t *testing.T) {
	b := newBed(t)
	l := b.net.listen(t)
	srv := &http.Server{Handler: echo("h2c"), Protocols: new(http.Protocols)}
	srv.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = srv.Serve(l) }()
	defer srv.Close()
	served, denied, invalid := rule("/served", b.backend("h2c", l.Addr().String())), rule("/denied"), rule("/invalid")
	served.Backends[0].Protocol = routing.GRPC
	denied.Deny = networks("127.0.0.0/8")
	invalid.Invalid = "unknown filter"
	for _, r := range []*routing.Route{served, denied, invalid} {
		r.Conditions = &routing.Conditions{GRPC: true}
	}
	b.serveRules(served, denied, invalid)
	b.client = b.clientAt(1, true, nil)
	for path, want := range map[string]string{"/served": "h2c ", "/denied": "200 7", "/invalid": "200 14", "/unknown": "200 12"} {
		a := b.do("POST", "http://a.test"+path, strings.NewReader("x"), "Content-Type: application/grpc+proto")
		equal(t, path, a.result()+" "+a.Header.Get("Grpc-Status"), want)
	}
	equal(t, "no gRPC", b.get("http://a.test/served").result(), "404")
}

func TestTimeoutsOfRules(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		slow := b.backend("slow", b.endpoint(slowly("slow", 10*time.Second)))
		limited := func(path string, to routing.Target, limits routing.Limits) *routing.Route {
			r := rule(path, to)
			r.Limits = &limits
			return r
		}
		b.serveRules(
			limited("/request", slow, routing.Limits{Request: 2 * time.Second}),
			limited("/attempt", slow, routing.Limits{Attempt: 2 * time.Second}),
			limited("/retry", slow, routing.Limits{Attempt: 2 * time.Second, Retries: 1, Backoff: time.Second}),
			limited("/both", slow, routing.Limits{Request: 4 * time.Second, Attempt: 2 * time.Second, Retries: 9}),
			limited("/none", slow, routing.Limits{}),
			limited("/ws", b.backend("ws", b.endpoint(echoWebSocket)), routing.Limits{Request: time.Second, Attempt: time.Second}))
		const stalled = " HTTP/1.1\nHost: a\nContent-Length: 9\n\nabc"
		const complete = " HTTP/1.1\nHost: a\n\n"
		for request, want := range map[string]string{
			"GET /request" + complete: "504 2s", "GET /attempt" + complete: "504 2s", "GET /retry" + complete: "504 5s",
			"GET /both" + complete: "504 4s", "GET /none" + complete: "slow 10s",
			"PUT /request" + stalled: "504 2s", "PUT /attempt" + stalled: "504 2s", "PUT /both" + stalled: "504 4s",
		} {
			start := time.Now()
			got := b.open(b.address(1)).ask(request).result()
			equal(t, request, fmt.Sprint(got, " ", time.Since(start).Round(time.Second)), want)
		}
		roundTrip := b.webSocket("ws://a.test/ws")
		time.Sleep(time.Minute)
		check(t, roundTrip())
	})
}

func TestRetriesOfRules(t *testing.T) {
	b := newBed(t)
	var failures, attempts atomic.Int64
	r := rule("/", b.backend("web", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		attempts.Add(1)
		if failures.Add(-1) < 0 {
			echo("web")(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/abort" {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(map[string]int{"/": 500, "/other": 503}[r.URL.Path])
	})))
	r.Limits = &routing.Limits{Retries: 3, RetryCodes: []int{500}}
	b.serveRules(r)
	for _, c := range []struct {
		name, path string
		failures   int64
		body       io.Reader
		want       string
	}{
		{"no body", "/", 3, nil, "web 4 "},
		{"too many failures", "/", 4, nil, "500 4 "},
		{"another code", "/other", 1, nil, "503 1 "},
		{"body", "/", 2, strings.NewReader("abc"), "web 3 abc"},
		{"chunked body", "/", 2, io.MultiReader(strings.NewReader("abc")), "web 3 abc"},
		{"reset", "/abort", 1, strings.NewReader("abc"), "web 2 abc"},
		{"large body", "/", 1, strings.NewReader(strings.Repeat("a", maxRecorded+1)), "500 1 "},
		{"large chunked body", "/", 1, io.MultiReader(strings.NewReader(strings.Repeat("a", maxRecorded+1))), "500 1 "},
	} {
		failures.Store(c.failures)
		attempts.Store(0)
		a := b.do("POST", "http://a.test"+c.path, c.body)
		equal(t, c.name, fmt.Sprint(a.result(), " ", attempts.Load(), " ", a.seen.Body), c.want)
	}
}

func TestShortMemoryEndsMirrors(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.backend("mirror", b.endpoint(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		f := routing.Filters{Mirrors: []routing.Mirror{{Backend: "mirror", Numerator: 1, Denominator: 1}}}
		b.serveRules(filtered(rule("/", b.echo("web")), f))
		b.get("http://a.test")
		time.Sleep(time.Second)
		b.server.FreeMemory()
		equal(t, "ended copies", b.mirrors.dropped.Load(), 1)
	})
}

func TestMirrors(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		copies := make(chan string, 2*maxMirrored)
		b.backend("mirror", b.endpoint(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			copies <- fmt.Sprint(r.Host, r.RequestURI, " ", r.Header.Get("X-Set"), " ", string(body))
			<-r.Context().Done()
		}))
		f := routing.Filters{
			RequestHeaders: &routing.HeaderChanges{Set: []routing.Header{{Name: "X-Set", Value: "set"}}},
			Mirrors:        []routing.Mirror{{Backend: "mirror", Numerator: 1, Denominator: 1}, {Backend: "mirror", Denominator: 1}},
		}
		other := filtered(rule("/other", b.echo("other")), f)
		other.Source.Namespace = "other"
		b.serveRules(other, filtered(rule("/", b.echo("web")), f))
		start := time.Now()
		equal(t, "body", b.do("POST", "http://a.test/a?b", strings.NewReader("abc")).seen.Body, "abc")
		equal(t, "copy", <-copies, "a.test/a?b set abc")
		equal(t, "large body", len(b.do("POST", "http://a.test", strings.NewReader(strings.Repeat("a", 1<<17))).seen.Body), 1<<17)
		for range maxMirrored / 2 {
			b.get("http://a.test")
		}
		b.get("http://a.test/other")
		equal(t, "delay", time.Since(start), 0)
		time.Sleep(time.Second)
		equal(t, "further copies", len(copies), maxMirrored/2)
		b.awaitMetric("wherry_gateway_mirrors_dropped_total", 2)
		time.Sleep(mirrorTimeout)
		b.get("http://a.test")
		time.Sleep(time.Second)
		equal(t, "copies after the timeout", len(copies), maxMirrored/2+1)
	})
}

func TestAuthCheck(t *testing.T) {
	b := newBed(t)
	b.backend("auth", b.endpoint(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-User", "ann")
		w.Header().Set("X-Extra", "extra")
		switch r.Header.Get("Authorization") {
		case "good":
		case "odd":
			w.WriteHeader(http.StatusNoContent)
		default:
			w.Header().Set("Location", "/login")
			w.WriteHeader(http.StatusFound)
			echo("auth")(w, r)
		}
	}))
	checked := func(path, backend string, headers ...string) *routing.Route {
		r := rule(path, b.echo("web"))
		r.ExternalAuth = &routing.ExternalAuth{
			ResponseHeaders: headers,
			Check:           &routing.AuthCheck{Backend: backend, PathPrefix: "/check/", RequestHeaders: []string{"cookie"}},
		}
		return r
	}
	b.serveRules(checked("/all", "auth"), checked("/missing", "missing"), checked("/", "auth", "X-User"))
	a := b.do("PUT", "http://a.test/x?y", strings.NewReader("abc"), "Cookie: c", "X-Other: o")
	equal(t, "refusal", a.result()+a.Header.Get("Location"), "302/login")
	equal(t, "question", fmt.Sprint(a.seen.Method, " ", a.seen.Host, a.seen.URI, a.seen.Body), "PUT a.test/check/x?y")
	equalHeaders(t, "question", a.seen.Header, map[string]string{"Cookie": "c", "X-Other": "", "X-Forwarded-Host": "a.test"})
	for path, extra := range map[string]string{"/": "", "/all": "extra"} {
		a = b.get("http://a.test"+path, "Authorization: good", "X-User: forged")
		equalHeaders(t, path, a.seen.Header, map[string]string{"X-User": "ann", "X-Extra": extra, "Date": ""})
	}
	equal(t, "another 2xx", b.get("http://a.test", "Authorization: odd").result(), "204")
	equal(t, "no server", b.get("http://a.test/missing", "Authorization: good").result(), "500")
}

func TestPathThatIsNotUTF8(t *testing.T) {
	b := newBed(t)
	b.serveRules(rule("/caf%E9/é ?", b.echo("own")), rule("/", b.echo("other")))
	equal(t, "the route", b.get("http://a.test/caf%e9/%C3%A9%20%3F/x").result(), "own")
}

func TestRuleWithoutBackendsProtects(t *testing.T) {
	b := newBed(t)
	refusing := rule("/")
	refusing.Conditions = &routing.Conditions{Query: []routing.ValueMatch{{Name: "do", Value: "admin"}}}
	b.serveRules(refusing, rule("/", b.echo("open")))
	for query, want := range map[string]string{"do=admin": "500", "do=x&do=admin": "400", "do=x": "open"} {
		equal(t, query, b.get("http://a.test/?"+query).result(), want)
	}
}
