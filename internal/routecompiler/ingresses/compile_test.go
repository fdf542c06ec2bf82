package ingresses

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/patterns"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	lan     = "allowlist-source-range: 10.0.0.0/8"
	managed = "wherry.dev/certificates: true"
)

func TestPriority(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/ web", "x/aaa/ web", "x/aaa/bbb web", "x/b//c%20d/%2f next ImplementationSpecific")
	c.ingress("a/y", "x/aaa api Exact", "x/aaa/ api Exact", "x/a(.*) api", "x/z api ImplementationSpecific", "x/plain api",
		"use-regex: true")
	c.expect("x[a] =/aaa/>a/api =/aaa>a/api /b/c d/%2F>a/next /aaa/bbb>a/web /plain>a/api ~/a(.*)>a/api /aaa>a/web ~/z>a/api />a/web")
}

func TestConflicts(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/z", "x/p web", "x/q web")
	c.ingress("a/y", "x/p/ api", "x/r api")
	c.ingress("a/z", "x/p web", "x/q web") // an update does not make an Ingress younger
	c.expect("x[a] /r>a/api /q>a/web /p>a/web", `a/y: "x/p" is already in the Ingress a/z`)

	// b's own hosts admit only b's routes, so b's protected route must stay.
	c = newCluster(t)
	c.ingress("a/x", "/admin web")
	c.ingress("b/x", "/admin api", lan)
	c.ingress("b/y", "/ web")
	c.expect("[] /admin>a/web /admin>b/api />b/web", "b/x: already in the Ingress a/x")
}

func TestDefaultBackends(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/p api", "default web")
	c.expect("[] default>a/web\nx[a] /p>a/api default>a/web")
	c.ingress("b/all", "default web")
	c.ingress("b/late", "default api")
	c.ingress("b/x", "x/q api", "default api")
	c.expect("[] default>b/web\nx[a] /p>a/api default>a/web", "b/late: older Ingress b/all", "b/x: belongs to the namespace a")
}

func TestInvalidRegexp(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/open", "x/ web", "x/admin/public/files web")
	c.ingress("a/x", "x/admin/(?!a) api", "x/ok.* api", "use-regex: true")
	c.expect("x[a] /admin/public/files>a/web ~/ok.*>a/api />a/web", "a/x: other routes get its requests")
	c.ingress("a/x", "x/admin/(?!a) api", "x/ok.* api", "use-regex: true", lan)
	c.expect("x[a] /admin/public/files>a/web ~/admin/>503 ~/ok.*>a/api />a/web", `a/x: begin with "/admin/" answer 503`)
	c.ingress("a/x", "x/admin/.* api", lan)
	c.expect("x[a] /admin/public/files>a/web ~/admin/>503 />a/web", "a/x: use-regex")
	c.ingress("a/x", "x/a"+strings.Repeat("[a-z]{999}", 5)+" api", "use-regex: true")
	c.expect("x[a] /admin/public/files>a/web />a/web", "a/x: too complex")

	for expr, want := range map[string]string{
		"/a(/|$)(?!b)": "/a", "/ab?(": "/a", "/aä*(": "/a", "/a+(": "/a", "/a.b(": "/a", "/?(": "/", "/a(?!b)|/c": "/", `/a\(|/b\)(`: "/",
		"/a[(]|/b[)](": "/", "/a)|(b": "/", "/" + strings.Repeat("a", 2000): "/",
	} {
		if got := patterns.LiteralStart(expr); got != want {
			t.Errorf("%.20s begins with %q, want %q", expr, got, want)
		}
	}
}

func TestBackends(t *testing.T) {
	const (
		spec = "{ipFamilies: [IPv6, IPv4], ports: [{name: dns, port: 80, protocol: UDP}, {name: http, port: 80}]}"
		v4   = "{ports: [{name: dns, port: 53}, {name: http, port: 81}], endpoints: [%s]}"
		v6   = "{addressType: IPv6, ports: [{name: http, port: 82}], endpoints: [{addresses: ['fd00::1'], conditions: {ready: %v}}]}"
		up   = "{addresses: [10.0.0.2]}, {addresses: [10.0.0.1]}, {addresses: [10.0.0.2]}, "
		down = "{addresses: [10.0.0.3], conditions: {ready: false, serving: true, terminating: true}}, " +
			"{addresses: [10.0.0.4], conditions: {ready: false, serving: false, terminating: true}}, " +
			"{addresses: [10.0.0.5], conditions: {ready: false}}"
		external = "{type: ExternalName, externalName: nas.lan, ports: [{name: http, port: 80, targetPort: 5000}]}"
	)
	c := newCluster(t)
	c.settings(`{ingress-external-names: "true"}`)
	c.ingress("a/x", "x/ web").Spec.Rules[0].HTTP.Paths[0].Backend.Service.Port = networkingv1.ServiceBackendPort{Name: "http"}
	for want, texts := range map[string][]string{
		"[fd00::1]:82":            {spec, fmt.Sprintf(v4, up), fmt.Sprintf(v6, true)},
		"10.0.0.1:81 10.0.0.2:81": {spec, fmt.Sprintf(v4, up+down), fmt.Sprintf(v6, false)},
		"10.0.0.3:81":             {spec, fmt.Sprintf(v4, down)},
		"":                        {spec, "{addressType: FQDN, ports: [{name: http, port: 80}], endpoints: [{addresses: [127.0.0.1]}]}"},
		"nas.lan:5000":            {external},
	} {
		c.service("a/web", texts[0], texts[1:]...)
		if got := strings.Join(c.expect("x[a] />a/web").Config.Backends["a/web:80"].Endpoints, " "); got != want {
			t.Errorf("%q: endpoints %s, want %s", texts, got, want)
		}
	}
	c.settings("{}")
	c.service("a/web", external)
	c.service("a/next", "{ports: [{port: 81}]}")
	c.ingress("a/x", "x/a web", "x/b next", "x/c gone", "x/d api", "x/e api").Spec.Rules[4].HTTP.Paths[0].Backend =
		networkingv1.IngressBackend{Resource: &corev1.TypedLocalObjectReference{Kind: "Bucket", Name: "b"}}
	c.expect("x[a] /e>503 /d>a/api /c>503 /b>503 /a>503",
		"a/x: type resource", "a/x: gone does not exist", "a/x: no TCP port 80", "a/x: ingress-external-names")
}

func TestOwnership(t *testing.T) {
	c := newCluster(t)
	c.revision = 97
	c.ingress("b/old", "other/ web")
	c.ingress("a/x", "x/ web", "*.x/ web")     // 99
	c.ingress("b/old", "x/p web", "*.x/p web") // 100
	const ofA, refused = "*.x[a] />a/web\nx[a] />a/web", "b/old: belongs to the namespace a"
	if r := c.expect(ofA, refused, refused); !maps.Equal(r.Owners.Data, map[string]string{"x": "a", "_.x": "a"}) {
		t.Errorf("record %v", r.Owners.Data)
	}
	c.ingress("a/x", "x/ web", "*.x/ web") // the record now decides
	c.expect(ofA, refused, refused)

	c.settings(`{ingress: "false"}`)
	if r := c.expect(""); len(r.Served) > 0 {
		t.Error("Ingresses are served although the setting is false")
	}
	c.settings("{}")
	c.expect(ofA, refused, refused)

	c.objects[OwnersKey] = &corev1.ConfigMap{Data: map[string]string{"x": "b", "_.x": "a", "unused": "a"}}
	if r := c.expect("*.x[a] />a/web\nx[b] /p>b/web", "a/x: namespace b", refused); len(r.Owners.Data) != 2 {
		t.Errorf("record %v", r.Owners.Data)
	}
	c.remove("a/x")
	c.expect("*.x[b] /p>b/web\nx[b] /p>b/web")
}

func TestSharing(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/ web")
	c.ingress("a/y", "y/ web", shareHosts+": c, b")
	c.ingress("b/x", "x/p web", "y/p web", shareHosts+": *") // only the owner can share
	c.expect("x[a] />a/web\ny[a c b] /p>b/web />a/web", "b/x: host x belongs")
	c.ingress("a/x", "x/ web", shareHosts+": *")
	c.expect("x[a *] /p>b/web />a/web\ny[a c b] /p>b/web />a/web")
}

func TestOneNamespaceCannotExhaustLimits(t *testing.T) {
	hosts := func(c *cluster, namespace string) {
		var parts []string
		for i := range 600 {
			parts = append(parts, fmt.Sprintf("%s.%0240d/ web", namespace, i))
		}
		c.ingress(namespace+"/many", parts...)
	}
	size := func(r Result) (n int) {
		for key, value := range r.Owners.Data {
			n += len(key) + len(value)
		}
		return n
	}
	c := newCluster(t)
	hosts(c, "a")
	c.ingress("b/x", "x/ web")
	if r := c.compile(); size(r) > maxNamespaceRecord || r.Config.Hosts["x"] == nil ||
		!strings.Contains(r.Problems[0].Message, "too many") {
		t.Errorf("%d bytes, problems %v", size(r), r.Problems)
	}
	for _, namespace := range strings.Fields("c d e f g h i j") {
		hosts(c, namespace)
	}
	if r := c.compiler.Compile(c); size(r) > corev1.MaxSecretSize || r.Config.Hosts["x"] == nil {
		t.Errorf("%d bytes", size(r))
	}

	c = newCluster(t)
	c.ingress("a/open", "x/ web", "y/ web")
	parts := []string{"allowlist-source-range: ::1" + strings.Repeat(" ", 100_000) + ",::2"}
	for i := range 100 {
		parts = append(parts, fmt.Sprintf("x/%d api", i))
	}
	c.ingress("a/large", parts...)
	c.ingress("b/z", "z/ web")
	c.expect("x[a] />503 />a/web\ny[a] />a/web\nz[b] />b/web", "a/large: exceed 16 MiB")
}

func TestCanary(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/next", "x/ next", "canary: true", "canary-by-header: H", "canary-by-header-pattern: ^a", "canary-by-cookie: C",
		"canary-weight: 2000", "canary-weight-total: 1000", "wherry.dev/canary-by-source-range: ::1", lan, "rewrite-target: /z")
	c.expect("", "a/next: create the main Ingress")
	c.ingress("a/main", "x/ web", "x/ api Exact", lan, "affinity: cookie")
	main := c.expect("x[a] =/>a/api />a/web+a/next").Config.Hosts["x"].Routes[1]
	want := routing.Canary{Source: main.Canary.Source, Target: routing.Target{Backend: "a/next:80", Affinity: main.Affinity},
		Header: "H", HeaderPattern: "^a", Cookie: "C", SourceRanges: prefixes("::1"), Weight: 1000, WeightTotal: 1000}
	if !reflect.DeepEqual(*main.Canary, want) || want.Source.Name != "next" || main.Rewrite != "" || len(main.Allow) != 1 {
		t.Errorf("route %+v, canary %+v", main, main.Canary)
	}
	c.ingress("a/next", "x/ next", "canary: true", "canary-weight: 5", "canary-weight-total: 10", "affinity-canary-behavior: legacy",
		"canary-by-header: H", "canary-by-header-pattern: (?!a)")
	c.ingress("a/second", "x/ api", "canary: true")
	got := c.expect("x[a] =/>a/api />a/web+a/next", "a/next: go to the main backend", "a/second: already has the canary next").
		Config.Hosts["x"].Routes[1].Canary
	if got.Weight != 5 || got.WeightTotal != 100 || !got.IgnoreAffinity || got.Affinity != nil || got.HeaderPattern != "(" {
		t.Errorf("canary %+v", got)
	}
}

func TestIgnoredCanaries(t *testing.T) {
	for parts, want := range map[string]string{
		"x/ web":                                        "main route's backend",
		"x/ gone":                                       "does not exist",
		"x/ idle":                                       "no ready endpoints",
		"x/p next":                                      "create the main Ingress",
		"x/ next Exact":                                 "create the main Ingress",
		"default next":                                  "no route without a host",
		"x/ next; canary: yes":                          "must be true or false",
		"x/ next; canary-weight-total: 1k":              "must be a number",
		"x/ next; server-snippet: x":                    "might protect",
		"x/ next; allowlist-source-range: ::1":          "main Ingress lacks",
		"x/ next; denylist-source-range: ::1":           "main Ingress lacks",
		"x/ next; auth-url: http://auth":                "main Ingress lacks",
		"x/ next; force-ssl-redirect: true":             "main Ingress lacks",
		"x/ next; auth-type: basic; auth-secret: users": "main Ingress lacks",
		"x/ next; auth-type: basic; auth-secret: gone":  "does not exist",
	} {
		c := newCluster(t)
		c.service("a/idle", "{ports: [{port: 80}]}")
		c.secret("a/users", "auth", "ann:"+sha)
		c.ingress("a/next", strings.Split("canary: true; "+parts, "; ")...)
		c.ingress("a/main", "x/ web", lan)
		c.expect("x[a] />a/web", "a/next: "+want)
	}
}

func TestCanariesOfOtherNamespaces(t *testing.T) {
	c := newCluster(t)
	c.ingress("b/next", "x/ next", "*.x/ next", "/ next", "default next", "canary: true")
	c.ingress("a/main", "x/ web", "*.x/ web", "/ web")
	const none, foreign = "b/next: gets no requests", "b/next: belongs to"
	c.expect("[] />a/web\n*.x[a] />a/web\nx[a] />a/web", none, none, foreign, foreign)
	c.ingress("a/main", "x/ web", "*.x/ web", "/ web", shareHosts+": b")
	c.ingress("b/main", "/p web", "default api")
	c.expect("[] /p>b/web+b/next />a/web default>b/api+b/next\n*.x[a b] />a/web\nx[a b] />a/web+b/next", none, none)
}

func TestCertificates(t *testing.T) {
	const selfSigned = "is served with a self-signed certificate"
	for _, tt := range []struct{ parts, settings, want, problem string }{
		{"h.x/ web; tls good h.x", "", "h.x[a] secret=a/good />a/web,https", ""},
		{"h.x/ web; tls good; ssl-redirect: false", "", "h.x[a] secret=a/good />a/web", ""},
		{"h.x/ web; y/ web; tls wild *.x", "", "h.x[a] secret=a/wild />a/web,https\ny[a] />a/web", ""},
		{"*.x/ web; tls good h.x", "", "*.x[a] />a/web,https\nh.x[a] secret=a/good", ""},
		{"default web; tls good h.x", "", "[] default>a/web\nh.x[a] secret=a/good default>a/web,https", ""},
		{"y/ web; tls good h.x; " + managed, "", "y[a] />a/web", "none of its rules"},
		{"h.x/ web; tls gone h.x", "", "h.x[a] />a/web,https", "does not exist, so host h.x " + selfSigned},
		{"h.x/ web; tls mixed h.x", "", "h.x[a] />a/web,https", "does not match public key), so host h.x " + selfSigned},
		{"i.x/ web; tls good i.x", "", "i.x[a] />a/web,https", `other names ("h.x"), so host i.x ` + selfSigned},
		{"g.h.x/ web; tls wild g.h.x", "", "g.h.x[a] />a/web,https", "other names"},
		{"h.x/ web; tls - h.x", "", "h.x[a] />a/web,https", "secretName is empty"},

		{"h.x/ web; tls gone h.x; " + managed, "", "h.x[a] managed=h.x />a/web,https", ""},
		{"h.x/ web; tls good h.x; " + managed, "", "h.x[a] secret=a/good />a/web,https", ""},
		{"h.x/ web; tls mixed h.x; " + managed, "", "h.x[a] managed=h.x />a/web,https", "with a managed certificate"},
		{"h.x/ web; tls gone; " + managed, "", "h.x[a] />a/web,https", selfSigned},
		{"h.x/ web; " + managed, "", "h.x[a] />a/web", "list the hosts in spec.tls"},
		{"h.x/ web", `ingress-certificates: "true"`, "h.x[a] />a/web", ""},
		{"h.x/ web; tls - *.x; " + managed, "", "h.x[a] />a/web,https", "only through a DNS provider"},
		{"h.x/ web; tls - *.x; " + managed, "ingress-ca-domains: x", "h.x[a] managed=*.x />a/web,https", ""},
		{"h.x/ web; tls - h.x", `ingress-certificates: "true"`, "h.x[a] managed=h.x />a/web,https", ""},
		{"h.x/ web; tls gone h.x; wherry.dev/certificates: false", `ingress-certificates: "true"`, "h.x[a] />a/web,https", selfSigned},
		{"h.x/ web; tls gone h.x; cert-manager.io/issuer: i", `ingress-certificates: "true"`, "h.x[a] />a/web,https", selfSigned},
	} {
		t.Run(tt.parts, func(t *testing.T) {
			c := newCluster(t)
			c.settings("{" + tt.settings + "}")
			good := c.certificate("a/good", "H.x")
			c.certificate("a/wild", "*.x")
			c.certificate("a/mixed", "h.x").Data["tls.key"] = good.Data["tls.key"]
			c.certificate("b/gone", "h.x")
			c.ingress("a/x", strings.Split(tt.parts, "; ")...)
			r := c.expect(tt.want, []string{"a/x: " + tt.problem}[:min(len(tt.problem), 1)]...)
			if len(r.Config.KeyPairs) != strings.Count(tt.want, "secret=") {
				t.Errorf("keys %v", slices.Collect(maps.Keys(r.Config.KeyPairs)))
			}
		})
	}
}

func TestCertificatesOfSeveralIngresses(t *testing.T) {
	c := newCluster(t)
	c.secret("wherry-ingress/dns-provider", "provider", "cloudflare")
	c.certificate("b/guest", "h.x")
	c.certificate("a/own", "h.x")
	c.ingress("b/x", "other/ web")
	c.ingress("a/x", "h.x/ web")
	c.ingress("b/x", "h.x/p web", "tls guest *.x", managed)
	c.expect("h.x[a] />a/web", "b/x: belongs to")
	c.ingress("a/x", "h.x/ web", shareHosts+": b")
	c.ingress("b/x", "h.x/p web", "tls guest *.x", managed, shareHosts+": a")
	c.expect("h.x[a b] secret=b/guest /p>b/web,https />a/web")
	c.ingress("a/y", "h.x/q web", "tls - *.x", managed)
	if r := c.expect("h.x[a b] managed=*.x /q>a/web,https /p>b/web,https />a/web,https",
		"b/x: served with a managed certificate"); len(r.Config.KeyPairs) > 0 || r.Config.Hosts["h.x"].CertificateSource.Name != "y" {
		t.Errorf("%d keys, host %+v", len(r.Config.KeyPairs), r.Config.Hosts["h.x"])
	}
	c.remove("b/x")
	c.certificate("a/second", "h.x")
	c.ingress("a/z", "h.x/r web", "tls own h.x")
	c.ingress("a/zz", "h.x/s web", "tls second h.x")
	c.expect("h.x[a b] secret=a/own /s>a/web,https /r>a/web,https /q>a/web,https />a/web,https",
		"a/zz: served with the certificate of the Secret a/own")
}

func TestSolverOfCertManager(t *testing.T) {
	const token = "/.well-known/acme-challenge/Ab_-9"
	for _, kind := range []string{"Exact", "ImplementationSpecific"} {
		c := newCluster(t)
		c.ingress("a/app", "x/(.*) web", "rewrite-target: /$1", "tls app x", "cert-manager.io/cluster-issuer: i",
			"auth-url: http://auth", lan)
		c.ingress("a/solver", "x"+token+" api "+kind, "whitelist-source-range: 0.0.0.0/0,::/0", "kubernetes.io/ingress.class: nginx")
		r := c.compile()
		c.expectProblems(r, "a/app: app does not exist")
		if s := r.Config.Hosts["x"].Routes[0]; s.Path != token || s.Backend != "a/api:80" || s.Unavailable != "" || s.ExternalAuth != nil ||
			!slices.Equal(s.Allow, prefixes("0.0.0.0/0,::/0")) {
			t.Errorf("%s: the first route is %+v, want an open route from %s to a/api:80", kind, s, token)
		}
	}
}

func TestOptions(t *testing.T) {
	c := newCluster(t)
	c.settings("{ingress-trusted-proxies: 10.0.0.1, ingress-dns-zone: lan, ingress-ca-domains: lan, ingress-acme-email: a@b.c, " +
		"ingress-acme-server: 'https://ca'}")
	c.secret("wherry-ingress/dns-provider", "provider", "cloudflare")
	c.service("wherry-ingress/ingressd", "{}").Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{
		{IP: "fd00::1"}, {Hostname: "lb"}, {IP: "10.0.0.2"}}
	want := routing.Options{TrustedProxies: prefixes("10.0.0.1"), Zone: "lan", CADomains: []string{"lan"},
		CAVersion: c.secret("wherry-ingress/ingress-ca").ResourceVersion,
		Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("fd00::1")},
		ACME:      routing.ACME{Server: "https://ca", Email: "a@b.c", WeeklyLimit: 25, DNS: map[string]string{"provider": "cloudflare"}}}
	if got := c.compile().Config.Options; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

func TestMemosFollowTheObjects(t *testing.T) {
	c := newCluster(t)
	c.certificate("a/tls", "x")
	c.ingress("a/x", "x/ web", "tls tls x")
	pair := func() *routing.KeyPair { return c.compile().Config.KeyPairs["a/tls"] }
	first := pair()
	if pair() != first {
		t.Error("an unchanged Secret was parsed twice")
	}
	if renewed := c.certificate("a/tls", "x"); pair().Key != string(renewed.Data["tls.key"]) {
		t.Error("the old key is served")
	}
	c.remove("a/x")
	c.compile()
	if c.compiler.ingresses.Len()+c.compiler.keyPairs.Len() > 0 {
		t.Error("unused objects stay in memory")
	}
}

// BenchmarkCompile has 1,000 hosts, each with its own Ingress, Service and Secret.
func BenchmarkCompile(b *testing.B) {
	c := newCluster(b)
	for i := range 1000 {
		name := fmt.Sprint("app", i)
		host := name + ".example.com"
		c.service("a/"+name, "{ports: [{port: 80}]}",
			"{ports: [{port: 8080}], endpoints: [{addresses: [10.0.0.1]}, {addresses: [10.0.0.2]}]}")
		c.certificate("a/"+name, host)
		c.ingress("a/"+name, host+"/ "+name, "tls "+name+" "+host, "proxy-body-size: 8m")
	}
	if r := c.compile(); len(r.Config.KeyPairs) != 1000 || len(r.Problems) > 0 {
		b.Fatalf("%d keys, problems %v", len(r.Config.KeyPairs), r.Problems)
	}
	b.ReportAllocs()
	for b.Loop() {
		c.compiler.Compile(c)
	}
}
