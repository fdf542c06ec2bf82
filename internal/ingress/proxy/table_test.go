package proxy

import (
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestBackendGetsThePathThatWasMatched(t *testing.T) {
	b := newBed(t)
	open, closed := b.echo("open"), networks("10.0.0.0/8")
	b.apply(
		&routing.Route{Match: routing.Regexp, Path: "/files(.*)", Rewrite: "/static/$1", Target: open},
		&routing.Route{Match: routing.Regexp, Path: "/app(/|$)(.*)", Rewrite: "/$2", Target: open},
		&routing.Route{Match: routing.Regexp, Path: "/broken(", Target: open},
		&routing.Route{Match: "Future", Path: "/future", Target: open},
		&routing.Route{Match: routing.Prefix, Path: "/caf%C3%A9", Allow: closed, Target: open},
		&routing.Route{Match: routing.Prefix, Path: "/admin", Allow: closed, Target: open},
		&routing.Route{Match: routing.Exact, Path: "/a;b", Rewrite: "/matrix", Target: open},
		&routing.Route{Match: routing.Prefix, Path: "/", Target: open},
	)
	for target, want := range map[string]string{
		"/a//b/./c/../d?x=1;y=%zz&z=/../":   "/a/b/d?x=1;y=%zz&z=/../",
		"/a/b/..":                           "/a/",
		"/a?":                               "/a?",
		"/%61%7E/.well-known/..a":           "/a~/.well-known/..a",
		"/projects/group%2Fname/%2f%3F%25+": "/projects/group%2Fname/%2f%3F%25+",
		`/a\b"ü#`:                           "/a%5Cb%22%C3%BC%23",
		"/shop;jsessionid=1":                "/shop;jsessionid=1",
		"/%252e%252e/admin":                 "/%252e%252e/admin",
		"/admin/../public":                  "/public",
		"http://other.test/x/../y":          "/y",
		"http://other.test":                 "/",
		"/a;b":                              "/matrix",

		"/admin": "403", "//admin": "403", "/x/../admin": "403", "/x/%2e%2E/admin": "403", "/%61dmin/": "403", "/./admin": "403",
		"/café": "403", "/caf%c3%a9/x": "403", "http://other.test/admin": "403",

		"/admin%2Fx": "400", "/%2fadmin": "400", `/admin\x`: "400", "/admin%5cx": "400", "/admin;x/y": "400", "/;/admin": "400",
		"/x/..;/admin": "400", "/x%2F..%2Fadmin": "400", `/x\..\admin`: "400", "/;x%2Fadmin": "400", "/;a%2Fb/admin": "400",
		"/..": "400", "/a%00": "400", "/admin%0Ab": "400", "/a%2": "400", "*": "400", "http:admin": "400", "/a?b#c": "400",

		"/APP/a%2Fb%3Fc%20?q": "/a%2Fb%3Fc%20?q",
		"/app":                "/",
		"/files/a":            "/static/a",
		"/files../secret":     "400",
		"/files%2e%2e":        "400",
		"/files..%2Fsecret":   "400",
		"/files..%3B/secret":  "400",

		"/broken(/x": "503", "/future/x": "503",
	} {
		equal(t, target, b.target(target, "a.test").pathOrStatus(), want)
	}
}

func TestHosts(t *testing.T) {
	b := newBed(t)
	route := func(namespace, path, name string) *routing.Route {
		return &routing.Route{Source: routing.Source{Namespace: namespace}, Match: routing.Prefix, Path: path, Target: b.echo(name)}
	}
	withCanary := route("a", "/canary", "main")
	withCanary.Canary = &routing.Canary{Source: routing.Source{Namespace: "b"}, Target: b.echo("canary"), Weight: 100, WeightTotal: 100}
	hosts := map[string]*routing.Host{
		"own.test":    {Namespaces: []string{"a"}, Routes: []*routing.Route{route("a", "/own", "own")}},
		"shared.test": {Namespaces: []string{"a", "b"}, Default: route("a", "", "default")},
		"public.test": {Namespaces: []string{"a", "*"}},
		"*.test":      {Namespaces: []string{"b", "a"}, Routes: []*routing.Route{withCanary, route("b", "/wild", "wild")}},
		"":            {Routes: []*routing.Route{route("c", "/any", "any")}, Default: route("c", "", "last")},
	}
	b.Apply(routing.Config{Hosts: hosts, Backends: b.backends})
	for request, want := range map[string]string{
		"own.test/own": "own", "OWN.Test.:8080/own": "own", "own.test:/own": "own",
		"own.test/wild": "404", "own.test/any": "404", "own.test/canary": "main",
		"shared.test/wild": "wild", "shared.test/any": "default", "shared.test/canary": "canary",
		"public.test/any": "any", "public.test/x": "last",
		"x.test/wild": "wild", "x.test/any": "404", "x.y.test/wild": "last", "test/any": "any", "[::1]:80/any": "any",
		"own.test../any": "400", ".test/wild": "400", "*.test/wild": "400", "own.test:1:2/any": "400", "own.test:x/any": "400",
		"own%2etest/any": "400", "[own.test]/any": "400",
	} {
		host, path, _ := strings.Cut(request, "/")
		equal(t, request, b.target("/"+path, host).result(), want)
	}
	equal(t, "Host at the backend", b.target("/own", "OWN.Test.:8080").seen.Host, "own.test:8080")
	equal(t, "Host of an absolute target", b.target("http://own.test/own", "shared.test").seen.Host, "own.test")
	equal(t, "HTTP/1.0", b.open(b.plain).ask("GET /any HTTP/1.0\n\n").result(), "any")
	equal(t, "CONNECT", b.open(b.plain).ask("CONNECT a:80 HTTP/1.1\nHost: a\n\n").result(), "405")
}

func TestApplyReusesWhatDidNotChange(t *testing.T) {
	cfg := routing.Config{Hosts: map[string]*routing.Host{}, Backends: map[string]*routing.Backend{}}
	for i := range 1000 {
		key := fmt.Sprint(i)
		cfg.Hosts[key] = &routing.Host{Routes: []*routing.Route{{Match: routing.Regexp, Path: "/a.*"}}}
		cfg.Backends[key] = &routing.Backend{Endpoints: []string{key + ":80"}}
	}
	old := newTable(cfg, &table{})
	next := newTable(cfg.Apply(routing.Update{
		Hosts: map[string]*routing.Host{"0": {}}, Backends: map[string]*routing.Backend{"0": {Endpoints: []string{"0:80", "new:80"}}},
	}), old)
	for key := range cfg.Hosts {
		equal(t, "host "+key+" is reused", next.hosts[key] == old.hosts[key], key != "0")
		equal(t, "backend "+key+" is reused", next.backends[key] == old.backends[key], key != "0")
	}
	equal(t, "remaining endpoint", next.backends["0"].endpoints[0], old.backends["0"].endpoints[0])
}

// FuzzMatch checks that no kind of backend takes what it gets through an open route for a path below a protected route,
// and that a rewritten path stays in its directory.
func FuzzMatch(f *testing.F) {
	for _, seed := range []string{"/a/../admin", "/admin%2fx", "/x/..;/admin", `/a\..\admin`, "/files../x", "/files/%2e;%2F", "/a%25/%61",
		"//a/admin", "/a//b", "/a//..%2Fadmin", "/a/b/..%2F..%2Fadmin", "/admin%0A", "/a/.%0D./admin", "/a/..;/admin/.%3B/..;/b"} {
		f.Add(seed)
	}
	routes := []*routing.Route{
		{Match: routing.Prefix, Path: "/admin"},
		{Match: routing.Regexp, Path: "/files(.*)", Rewrite: "/static/$1"},
		{Match: routing.Prefix, Path: "/"},
	}
	site := newTable(routing.Config{Hosts: map[string]*routing.Host{"": {Routes: routes}}}, &table{}).site("", "a.test")
	parameters := regexp.MustCompile(`;[^/]*`)
	authority := regexp.MustCompile(`^//+[^/]*`)
	steps := []func(string) string{
		func(p string) string { return authority.ReplaceAllString(p, "") },
		func(p string) string { return parameters.ReplaceAllString(p, "") },
		func(p string) string { p, _ = url.PathUnescape(p); return p },
		func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
		strings.NewReplacer("\r", "", "\n", "").Replace,
		func(p string) string { return parameters.ReplaceAllString(p, "") },
	}
	f.Fuzz(func(t *testing.T, raw string) {
		p, err := urlpath.Parse(raw)
		if err != nil {
			return
		}
		if second, err := urlpath.Parse(p.Escaped); err != nil || second.Escaped != p.Escaped || second.Decoded != p.Decoded {
			t.Fatalf("%q becomes %q, and then %q, %v", raw, p.Escaped, second.Escaped, err)
		}
		r, err := site.route(p)
		if err != nil || r.Route == routes[0] {
			return
		}
		if unmerged, ok := urlpath.Unmerged(raw); ok && preserves(unmerged, r, site.route) {
			p = unmerged
		}
		if r.Rewrite != "" {
			if p, err = urlpath.Rewrite(r.Rewrite, r.regexp.FindStringSubmatch(p.Decoded)); err != nil {
				return
			}
		}
		if u, err := url.ParseRequestURI(p.Escaped); err != nil || u.EscapedPath() != p.Escaped {
			t.Fatalf("%q is sent as %q, which is not a valid path: %v", raw, p.Escaped, err)
		}
		for chosen := range 1 << len(steps) {
			got := p.Escaped
			for i, step := range steps {
				if chosen>>i&1 == 1 {
					got = step(got)
				}
			}
			got = path.Clean(got) + "/"
			if strings.HasPrefix(got, "/admin/") || r.Rewrite != "" && !strings.HasPrefix(got, "/static/") {
				t.Fatalf("%q is sent as %q, which a backend reads as %q", raw, p.Escaped, got)
			}
		}
	})
}

// Otherwise each change of a host with many expressions would delay the changes of all other hosts.
func TestChangedHostKeepsItsExpressions(t *testing.T) {
	config := func(paths ...string) routing.Config {
		h := &routing.Host{}
		for _, path := range paths {
			conditions := &routing.Conditions{Headers: []routing.ValueMatch{{Name: "A", Value: "a+", Regexp: true}}}
			h.Routes = append(h.Routes, &routing.Route{Match: routing.Full, Path: path, Conditions: conditions},
				&routing.Route{Match: routing.Regexp, Path: path})
		}
		return routing.Config{Hosts: map[string]*routing.Host{"a.test": h}}
	}
	old := newTable(config("/kept.", "/removed."), &table{})
	next := newTable(config("/kept.", "/added."), old).hosts["a.test"]
	before, after := old.hosts["a.test"].routes, next.routes
	if after[0].regexp != before[0].regexp || after[1].regexp != before[1].regexp ||
		after[0].values[0].regexp != before[0].values[0].regexp {
		t.Error("an unchanged expression was compiled again")
	}
	if after[0].regexp.MatchString("/kept1/more") || !after[1].regexp.MatchString("/kept1/more") {
		t.Error("the same text has one expression for both kinds of match")
	}
	if len(next.expressions) != 5 {
		t.Errorf("the host holds %d expressions, want the 5 that it uses", len(next.expressions))
	}
}

func TestRequestsCompareNoPasswordFiles(t *testing.T) {
	withHash := func(hash string) *route {
		spec := rule("/", routing.Target{Backend: "web"})
		spec.BasicAuth = &routing.BasicAuth{Users: map[string]string{"ann": hash}}
		return newRoute("", spec, nil)
	}
	r, same, other := withHash("a"), withHash("a"), withHash("b")
	equal(t, "the same users", r.protectsLike(same), true)
	equal(t, "another password", r.protectsLike(other), false)
	equal(t, "allocations", testing.AllocsPerRun(100, func() { r.protectsLike(same) }), 0)
}
