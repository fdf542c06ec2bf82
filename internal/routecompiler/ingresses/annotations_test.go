package ingresses

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

const sha = "{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA="

func prefixes(text string) []netip.Prefix { return settings.Networks(text).Prefixes() }

func TestClasses(t *testing.T) {
	const (
		other = "{metadata: {name: %s, annotations: {ingressclass.kubernetes.io/is-default-class: '%v'}}, spec: {controller: x/y}}"
		own   = "{metadata: {name: lan, annotations: {ingressclass.kubernetes.io/is-default-class: 'true'}}, " +
			"spec: {controller: wherry.dev/ingress}}"
		unrouted  = "no traffic is routed"
		annotated = "is not supported"
	)
	for _, tt := range []struct {
		class, classes string
		ours           bool
		on, off        string // the warning, by the setting
	}{
		{"", "", true, annotated, unrouted},
		{"wherry", "", true, annotated, unrouted},
		{"nginx", "", true, annotated, unrouted},
		{"traefik", fmt.Sprintf(other, "nginx", true), true, annotated, unrouted},
		{"traefik", fmt.Sprintf(other, "traefik", false), false, "", ""},
		{"", fmt.Sprintf(other, "traefik", false), true, annotated, ""},
		{"", fmt.Sprintf(other, "traefik", true), false, "", ""},
		{"", own, true, annotated, unrouted},
		{"lan", own, true, annotated, unrouted},
		{"edge", own, false, unrouted, unrouted},
	} {
		classes := fromYAML[[]*networkingv1.IngressClass](t, "["+tt.classes+"]")
		for _, byField := range []bool{false, true} {
			c := newCluster(t)
			ing := c.ingress("a/x", "x/ web", "enable-cors: true")
			c.classes = classes
			if byField && tt.class != "" {
				ing.Spec.IngressClassName = &tt.class
			} else if tt.class != "" {
				ing.Annotations["kubernetes.io/ingress.class"] = tt.class
			}
			if r := c.compile(); Ours(ing, classes) != tt.ours || (len(r.Served)+len(r.Config.Hosts)+len(r.Problems) > 0) != tt.ours {
				t.Errorf("%+v, by field %v: ours is %v, %d served",
					tt, byField, Ours(ing, classes), len(r.Served))
			}
			for _, enabled := range []bool{true, false} {
				want := tt.off
				if enabled {
					want = tt.on
				}
				if got := c.warnings(ing, enabled); len(got) != min(len(want), 1) || !strings.Contains(fmt.Sprint(got), want) {
					t.Errorf("%+v, enabled %v: warnings %q, want %q", tt, enabled, got, want)
				}
			}
		}
	}
}

func TestSupportedAnnotations(t *testing.T) {
	type route = routing.Route
	for annotations, want := range map[string]route{
		"meta.helm.sh/release-name: auth; satisfy: all; proxy-body-size: 0; rewrite-target: ": {},

		"whitelist-source-range: 10.0.0.9, 10.0.0.0/8,":                 {Allow: prefixes("10.0.0.0/8,10.0.0.9")},
		"allowlist-source-range: ::1; denylist-source-range: 1.2.3.4/8": {Allow: prefixes("::1"), Deny: prefixes("1.0.0.0/8")},
		"allowlist-source-range: ::1; whitelist-source-range: ::1/128":  {Allow: prefixes("::1")},

		"auth-type: basic; auth-secret: a/file; auth-realm: Shop": {
			BasicAuth: &routing.BasicAuth{Realm: "Shop", Users: map[string]string{"ann": sha, "bob": "$2y$05$" + strings.Repeat("a", 53)}}},
		"auth-type: basic; auth-secret: map; auth-secret-type: auth-map": {
			BasicAuth: &routing.BasicAuth{Users: map[string]string{"eve": sha}}},
		"auth-url: https://$host/auth; auth-signin: /in?rd=${escaped_request_uri}; auth-method: POST; auth-response-headers: A, B": {
			ExternalAuth: &routing.ExternalAuth{URL: "https://$host/auth", SignIn: "/in?rd=${escaped_request_uri}", Method: "POST",
				ResponseHeaders: []string{"A", "B"}}},

		"force-ssl-redirect: true; ssl-redirect: false":  {RedirectToHTTPS: true},
		traefik + "router.entrypoints: websecure":        {RedirectToHTTPS: true},
		traefik + "router.entrypoints: web, websecure":   {},
		"ingress.kubernetes.io/force-ssl-redirect: true": {RedirectToHTTPS: true},
		"ingress.kubernetes.io/ssl-redirect: true":       {RedirectToHTTPS: true},
		"nginx.org/redirect-to-https: True":              {RedirectToHTTPS: true},
		traefik + "router.tls: true":                     {RedirectToHTTPS: true},

		"permanent-redirect: /y$request_uri":                          {Redirect: &routing.Redirect{URL: "/y$request_uri", Code: 301}},
		"permanent-redirect: https://y; permanent-redirect-code: 308": {Redirect: &routing.Redirect{URL: "https://y", Code: 308}},
		"permanent-redirect: https://y; temporal-redirect: /z":        {Redirect: &routing.Redirect{URL: "/z", Code: 302}},

		"rewrite-target: /v1/$2?a=b; backend-protocol: grpc": {Rewrite: "/v1/$2?a=b", Protocol: routing.GRPC},
		"proxy-body-size: 8M; enable-access-log: false":      {MaxBody: 8 << 20, NoAccessLog: true},
		"proxy-body-size: 100":                               {MaxBody: 100},
		"proxy-connect-timeout: 1; proxy-read-timeout: 2; proxy-send-timeout: 3": {
			ConnectTimeout: time.Second, ReadTimeout: 2 * time.Second, SendTimeout: 3 * time.Second},

		"affinity: cookie": {Target: routing.Target{Affinity: &routing.Affinity{Cookie: "INGRESSCOOKIE", Path: "/p"}}},
		"affinity: cookie; session-cookie-name: s; session-cookie-path: /; session-cookie-max-age: 60; session-cookie-expires: 9": {
			Target: routing.Target{Affinity: &routing.Affinity{Cookie: "s", Path: "/", MaxAge: time.Minute}}},
	} {
		c := newCluster(t)
		c.secret("a/file", "auth", "# users\nann:"+sha+":Ann\r\nbob:$2y$05$"+strings.Repeat("a", 53)+"\n")
		c.secret("a/map", "eve", sha+"\n")
		c.ingress("a/x", append(strings.Split(annotations, "; "), "x/p web")...)
		r := c.compile()
		c.expectProblems(r)
		want.Source = routing.Source{APIVersion: "networking.k8s.io/v1", Kind: "Ingress", Namespace: "a", Name: "x", UID: "a/x"}
		want.Path, want.Match = "/p", routing.Prefix
		if want.Redirect == nil {
			want.Backend = "a/web:80"
		}
		if got := *r.Config.Hosts["x"].Routes[0]; !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v\nwant %+v", annotations, got, want)
		}
	}
}

// TestUnusableAnnotations checks that only the annotations that might protect close routes, and only those of their Ingress.
func TestUnusableAnnotations(t *testing.T) {
	try := func(annotations, target, message string) {
		t.Run(annotations, func(t *testing.T) {
			c := newCluster(t)
			c.secret("a/users", "auth", "ann:"+sha)
			c.secret("b/users", "auth", "ann:"+sha)
			ing := c.ingress("a/x", append(strings.Split(annotations, "; "), "x/p web", "default web")...)
			c.ingress("a/y", "x/ api")
			r := c.expect(fmt.Sprintf("[] default>%s\nx[a] /p>%[1]s />a/api default>%[1]s", target), "a/x: "+message)
			if got := c.warnings(ing, true); len(got) != 1 || len(r.Problems) != 1 || got[0] != r.Problems[0].Message {
				t.Errorf("warnings %q", got)
			}
		})
	}
	for _, a := range []string{
		"auth-tls-secret: a/ca", "auth-snippet: x", "auth-cache-key: x", "configuration-snippet: deny all", "server-snippet: x",
		"enable-modsecurity: true", "enable-owasp-core-rules: true", "enable-global-auth: true", "satisfy: any", "limit-rps: 5",
		"ssl-passthrough: true", "proxy-ssl-verify: on", "whitlist-source-ranges: ::1", "Auth-URL: http://x",
		traefik + "router.middlewares: a@b", traefik + "router.tls.options: a@b", traefik + "router.entrypoints: web,vpn",
		"ingress.kubernetes.io/auth-type: basic", "ingress.kubernetes.io/whitelist-source-range: ", "haproxy.org/allow-list: ::1",
		"k8s.ngrok.com/traffic-policy: x",
		"nginx.org/basic-auth-secret: x", "nginx.com/jwt-key: x", "konghq.com/plugins: x", "alb.ingress.kubernetes.io/inbound-cidrs: ::1",
		"kubernetes.io/ingress.allow-http: false", "alb.ingress.kubernetes.io/scheme: internal",

		"allowlist-source-range: 10.0.0.0/33", "whitelist-source-range: ::1,lan", "whitelist-source-range: ", "denylist-source-range: x",
		"allowlist-source-range: ::1; whitelist-source-range: ::2", "force-ssl-redirect: yes", "backend-protocol: TLS",
		"auth-type: digest; auth-secret: users", "auth-type: basic", "auth-secret: users", "auth-realm: x", "auth-signin: /in",
		"auth-type: basic; auth-secret: b/users", "auth-type: basic; auth-secret: users; auth-signin: /in",
		"auth-url: /auth", "auth-url: ", "auth-url: ftp://x", "auth-url: http://x/$cookie_a", "auth-url: http://$http_host/auth",
		"auth-url: http://x$escaped_request_uri", "auth-url: http://x; auth-response-headers: a b",
		"permanent-redirect: example.com", "rewrite-target: /$uri", "rewrite-target: https://$1/",
		"auth-url: http://x; auth-snippet: proxy_set_header X-Forwarded-Host other", "auth-url: http://x; auth-snippet: deny all",
	} {
		try(a, "503", "routes answer 503")
	}
	for _, a := range []string{
		"enable-cors: true", "cors-allow-origin: *", "proxy-buffering: off", "limit-whitelist: ::1", "session-cookie-secure: true",
		"enable-modsecurity: false", "enable-global-auth: false", "server-snippet: ", "no-such: x", "wherry.dev/certificate: true",
		traefik + "router.priority: 5", "nginx.org/websocket-services: web", "kubernetes.io/ingress.allow-http: true",
		"proxy-body-size: 8Mi", "proxy-body-size: 9999999999999g", "proxy-read-timeout: 60s", "affinity: ip", "ssl-redirect: no",
		"permanent-redirect-code: 200", "canary-weight: 5", shareHosts + ": A B",
	} {
		try(a, "a/web", "is ignored")
	}
}

func TestProblemsAreLimited(t *testing.T) {
	c := newCluster(t)
	parts := []string{"x/ web", "server-snippet: x"}
	for i := range 100 {
		parts = append(parts, fmt.Sprintf("a%d: x", i))
	}
	if got := c.warnings(c.ingress("a/x", parts...), true); len(got) != maxProblems || !strings.Contains(got[0], "503") {
		t.Errorf("warnings %q", got)
	}
}

func TestAuthSecrets(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/ web", "auth-type: basic", "auth-secret: users")
	c.secret("b/users", "auth", "ann:"+sha)
	c.expect("x[a] />503", "a/x: does not exist")
	for text, want := range map[string]string{
		"": `no key "auth"`, "\n": "no users", "ann:" + sha + "\nbob:plain": "line 2", "ann:$2y$31$" + strings.Repeat("a", 53): "line 1",
	} {
		c.secret("a/users", "auth", text)
		c.expect("x[a] />503", "a/x: "+want)
	}
	c.secret("a/users", "auth", "ann:$apr1$salt$"+strings.Repeat("a", 22))
	c.expect("x[a] />a/web")
}

func TestClientCannotChooseTheAuthServer(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/ web", "*.x/ web", "/ web", "auth-url: https://$host/auth")
	c.expect("[] />503\n*.x[a] />503\nx[a] />a/web", "a/x: host *.x answer 503", "a/x: catch-all host answer 503")
}

func TestVariablesCannotFormTheAuthServersHost(t *testing.T) {
	for _, tt := range []struct {
		template string
		valid    bool
	}{
		{"http:/${request_uri}auth.a.svc/", false},
		{"http:/${request_uri}@auth.a.svc/", false},
		{"http:${request_uri}/auth.a.svc/", false},
		{"http:$request_uri${request_uri}auth.a.svc/", false},
		{"http://auth.$scheme.svc/", false},
		{"$scheme://auth.${scheme}.svc/", false},
		{"$scheme://auth.a.svc:9091$request_uri", true},
		{"${scheme}://$host/auth?rd=$scheme://$http_host$request_uri", true},
	} {
		if err := readAuthURL(&options{}, tt.template); (err == nil) != tt.valid {
			t.Errorf("%s: got the error %v; want it valid: %v", tt.template, err, tt.valid)
		}
	}
}
