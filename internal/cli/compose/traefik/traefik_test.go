package traefik

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// labelsOf reads lines such as "r.a.rule=Host('a')", in which r, m and s stand for routers, middlewares and services.
func labelsOf(text string) map[string]string {
	labels := map[string]string{}
	kinds := map[string]string{"r": "traefik.http.routers", "m": "traefik.http.middlewares", "s": "traefik.http.services", "t": "traefik"}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		kind, rest, _ := strings.Cut(key, ".")
		labels[kinds[kind]+"."+rest] = strings.ReplaceAll(value, "'", "`")
	}
	return labels
}

// describe returns a route's Ingress as one line.
func describe(r *Route) string {
	in := r.Ingress("service", "secret")
	text := r.Name
	for _, rule := range in.Spec.Rules {
		for _, p := range rule.HTTP.Paths {
			text += fmt.Sprintf(" %s%s(%.1s)", rule.Host, p.Path, *p.PathType)
		}
	}
	if _, closed := in.Annotations[blocked]; closed {
		return text + " 503" + r.Backend
	}
	text += fmt.Sprintf(" %s:%d", r.Backend, r.Port)
	for _, key := range slices.Sorted(maps.Keys(in.Annotations)) {
		text += " " + key[strings.Index(key, "/")+1:] + "=" + in.Annotations[key]
	}
	return text
}

func TestRoutes(t *testing.T) {
	const (
		a     = "r.a.rule=Host('a')\n"
		open  = "a a/(P) web:80"
		shut  = "a a/(P) 503"
		https = " force-ssl-redirect=true certificates=true"
		auth  = "m.auth.basicauth.users=u:$apr1$x\n"
		ask   = a + "r.a.middlewares=f\nm.f.forwardAuth.address="
		asks  = open + " auth-url=http://other.p.:80/v auth-forward=true"
	)
	for _, c := range []struct {
		name, labels string
		want         []string
	}{
		{"the lowest exposed port", a, []string{open}},
		{"disabled", a + "t.enable=false", nil},
		{"keys in any case", a + "s.x.loadBalancer.server.Port=81\ns.x.loadbalancer.server.scheme=https",
			[]string{"a a/(P) web:81 backend-protocol=HTTPS"}},
		{"another container's service", a + "r.a.service=other@docker", []string{"a a/(P) other:90"}},
		{"hosts and paths", "r.a.rule=Host('a', 'B') && (Path('/x') || PathPrefix('/y'))",
			[]string{"a a/x(E) a/y(P) b/x(E) b/y(P) web:80"}},
		{"a resolver", a + "r.a.tls.certresolver=le", []string{open + https}},
		{"both ports", a + "r.a.entrypoints=web,websecure", []string{open + " ssl-redirect=false certificates=true"}},
		{"a router that only redirects", a + "r.a.entrypoints=http\nr.a.middlewares=redirect@file\nr.b.rule=Host('a')\nr.b.tls=true",
			[]string{"b a/(P) web:80" + https}},
		{"a chain with a skipped container's middleware", a + auth + "r.a.middlewares=c\nm.c.chain.middlewares=lan@docker, auth",
			[]string{open + " allowlist-source-range=10.0.0.0/8 auth-secret=secret auth-type=basic"}},
		{"a protected prefix covers longer names", a + auth + "r.b.rule=Host('a') && PathPrefix('/a.d')\nr.b.middlewares=auth",
			[]string{`b a/a\.d(I) web:80 auth-secret=secret auth-type=basic use-regex=true`, open}},
		{"an empty host is not any host", "r.a.rule=Host('')", nil},

		{"an unknown middleware", a + "r.b.rule=Host('a') && PathPrefix('/admin')\nr.b.middlewares=sso@file",
			[]string{"b a/admin(I) 503", open}},
		{"Authelia", ask + "http://other:9091/v?rd=https://l/\nm.f.forwardAuth.trustForwardHeader=true\n" +
			"m.f.forwardAuth.authResponseHeaders=A, B",
			[]string{open + " auth-response-headers=A,B auth-url=http://other.p.:9091/v?rd=https://l/ auth-forward=true"}},
		{"authentik", ask + "http://other/v\nr.b.rule=Host('a', 'foreign') && PathPrefix('/outpost.goauthentik.io/')",
			[]string{asks, "b a/outpost.goauthentik.io/(P) web:80"}},
		{"authentik anywhere", ask + "http://other/v\nr.b.rule=Host('l') || HostRegexp('.+') && PathPrefix('/outpost.goauthentik.io/')",
			[]string{asks, "b l/(P) web:80"}},
		{"a login with priority", ask + "http://other/v\nr.a.priority=99\nr.b.rule=Host('a') && Path('/x')",
			[]string{asks, "b a/x(E) 503"}},
		{"a login on another machine", ask + "http://192.0.2.1:9091", []string{open + " auth-url=http://192.0.2.1:9091 auth-forward=true"}},
		{"a login at an unknown service", ask + "http://x", []string{shut}},
		{"a login without an address", ask, []string{shut}},
		{"a login through the ingress", ask + "http://login.lan/v", []string{shut}},
		{"a login on loopback", ask + "http://127.0.0.1:9091", []string{shut}},
		{"a login with a certificate to verify", ask + "https://other:9443", []string{shut}},
		{"a login with a variable", ask + "http://other/$request_uri", []string{shut}},
		{"a login with a pattern of headers", ask + "http://other\nm.f.forwardauth.authResponseHeadersRegex=^X-", []string{shut}},
		{"a label that poses as a file", a + "r.a.middlewares=sso@file\nm.sso@file.compress=true", []string{shut}},
		{"two logins", ask + "http://other\nr.a.middlewares=f,g\nm.g.forwardauth.address=http://other/2", []string{shut}},
		{"an unknown option of a middleware", a + auth + "r.a.middlewares=auth\nm.auth.basicauth.usersfile=/x", []string{shut}},
		{"two allow lists", a + "r.a.middlewares=lan,l\nm.l.ipallowlist.sourcerange=0.0.0.0/0", []string{shut}},
		{"two definitions", a + "r.a.middlewares=lan\nm.lan.ipwhitelist.sourcerange=0.0.0.0/0", []string{shut}},
		{"an empty list of users", a + "r.a.middlewares=auth\nm.auth.basicauth.users=", []string{shut}},
		{"a chain in a loop", a + "r.a.middlewares=c\nm.c.chain.middlewares=c,c", []string{shut}},
		{"a private entry point", a + "r.a.entrypoints=lan", []string{shut}},
		{"client certificates", a + "r.a.tls.options=mtls@file", []string{shut}},
		{"Traefik's own service", a + "r.a.service=api@internal", []string{shut}},
		{"another matcher", "r.a.rule=Host('a') && ClientIP('10.0.0.0/8')", []string{shut}},
		{"a negation", "r.a.rule=Host('a') && !Path('/x')", []string{shut}},
		{"a pattern in a path", "r.a.rule=Host('a') && Path('/u/{id}')", []string{"a a/u/(P) 503"}},
		{"the stricter of two equal rules", a + "r.b.rule=Host('a') && Method('POST')", []string{"b a/(P) 503"}},
		{"a protection for all hosts", a + auth + "r.b.rule=PathPrefix('/admin/')\nr.b.middlewares=auth",
			[]string{shut, "b /admin/(P) web:80 auth-secret=secret auth-type=basic"}},
		{"a protection for a pattern of hosts", a + "r.b.rule=HostRegexp('.+')\nr.b.middlewares=lan", []string{shut}},
		{"a protection with priority", "r.a.rule=Host('a') && Path('/x')\nr.b.rule=Host('a')\nr.b.priority=99\nr.b.middlewares=lan",
			[]string{"a a/x(E) 503", "b a/(P) web:80 allowlist-source-range=10.0.0.0/8"}},
		{"an exception from a protection", "r.a.rule=Host('a') && Path('/x')\nr.b.rule=Host('a')\nr.b.middlewares=lan",
			[]string{"b a/(P) web:80 allowlist-source-range=10.0.0.0/8", "a a/x(E) web:80"}},
		{"a syntax error", a + "r.b.rule=Host('a') && (Path('/admin')", []string{shut}},
		{"a deep rule", a + "r.b.rule=" + strings.Repeat("(", 1e5), []string{shut}},
	} {
		routes, _, warnings := Routes("p", []Container{
			{Name: "web", Labels: labelsOf(c.labels), Ports: []int32{443, 80}},
			{Name: "other", Host: "other.p.", Names: []string{"other"}, Labels: labelsOf("s.other.loadbalancer.server.port=90")},
			{Name: "traefik", Labels: labelsOf("m.lan.ipwhitelist.sourcerange=10.0.0.0/8\nr.t.rule=Host('t')"), Skipped: true},
		}, nil)
		var got []string
		for _, r := range routes {
			got = append(got, describe(r))
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s: %s", c.name, diff)
		}
		if strings.Contains(fmt.Sprint(got), "503") && len(warnings) == 0 {
			t.Errorf("%s: no warning", c.name)
		}
	}
}
