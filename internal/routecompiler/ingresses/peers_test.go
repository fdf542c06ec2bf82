package ingresses

import (
	"reflect"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

// The annotations in the documentation of ingress-nginx and of Traefik, with a value if "true" is not a valid one.
const (
	nginxAnnotations = `app-root=/a affinity=cookie affinity-mode affinity-canary-behavior=legacy allowlist-source-range=::1
		auth-always-set-cookie auth-cache-duration auth-cache-key auth-keepalive auth-keepalive-requests auth-keepalive-share-vars
		auth-keepalive-timeout auth-method=POST auth-proxy-set-headers auth-realm auth-request-redirect auth-response-headers=A
		auth-secret auth-secret-type=auth-map auth-signin=/in auth-signin-redirect-param auth-snippet auth-tls-error-page
		auth-tls-match-cn auth-tls-pass-certificate-to-upstream auth-tls-secret auth-tls-verify-client auth-tls-verify-depth
		auth-type=basic auth-url=http://auth backend-protocol=AUTO_HTTP backend-protocol=FCGI canary canary-by-cookie
		canary-by-header canary-by-header-pattern canary-by-header-value canary-weight=1 canary-weight-total=200
		client-body-buffer-size configuration-snippet connection-proxy-header cors-allow-credentials cors-allow-headers
		cors-allow-methods cors-allow-origin cors-expose-headers cors-max-age custom-headers custom-http-errors default-backend
		denylist-source-range=::1 disable-proxy-intercept-errors enable-access-log=false enable-cors enable-global-auth
		enable-modsecurity enable-opentelemetry enable-owasp-core-rules enable-rewrite-log fastcgi-index fastcgi-params-configmap
		force-ssl-redirect from-to-www-redirect http2-push-preload limit-burst-multiplier limit-connections limit-rate
		limit-rate-after limit-rpm limit-rps limit-whitelist load-balance mirror-host mirror-request-body mirror-target
		modsecurity-snippet modsecurity-transaction-id opentelemetry-trust-incoming-span permanent-redirect=/a
		permanent-redirect-code=308 preserve-trailing-slash proxy-body-size=1m proxy-buffer-size proxy-buffering
		proxy-buffers-number proxy-busy-buffers-size proxy-connect-timeout=1 proxy-cookie-domain proxy-cookie-path
		proxy-http-version proxy-max-temp-file-size proxy-next-upstream proxy-next-upstream-timeout proxy-next-upstream-tries
		proxy-read-timeout=1 proxy-redirect-from proxy-redirect-to proxy-request-buffering proxy-send-timeout=1 proxy-ssl-ciphers
		proxy-ssl-name proxy-ssl-protocols proxy-ssl-secret proxy-ssl-server-name proxy-ssl-verify proxy-ssl-verify-depth
		relative-redirects rewrite-target=/a satisfy=any server-alias server-snippet service-upstream
		session-cookie-change-on-failure session-cookie-conditional-samesite-none session-cookie-domain session-cookie-expires=1
		session-cookie-max-age=1 session-cookie-name session-cookie-path=/a session-cookie-samesite session-cookie-secure
		ssl-ciphers ssl-passthrough ssl-prefer-server-ciphers ssl-redirect=false stream-snippet temporal-redirect=/a
		temporal-redirect-code=307 upstream-hash-by upstream-hash-by-subset upstream-hash-by-subset-size upstream-vhost use-regex
		whitelist-source-range=::1 x-forwarded-prefix`
	traefikAnnotations = `router.entrypoints=websecure router.middlewares router.observability.accesslogs
		router.observability.metrics router.observability.tracing router.pathmatcher router.priority router.rulesyntax router.tls
		router.tls.certresolver router.tls.domains.0.main router.tls.domains.0.sans router.tls.options service.middlewares
		service.nativelb service.nodeportlb service.passhostheader=false service.serversscheme=h2c service.serversscheme=https
		service.serverstransport service.sticky.cookie service.sticky.cookie.domain service.sticky.cookie.httponly=false
		service.sticky.cookie.maxage=1 service.sticky.cookie.name service.sticky.cookie.path=/a service.sticky.cookie.samesite
		service.sticky.cookie.secure=false`
)

// prerequisite returns the annotation without which a key makes no difference.
func prerequisite(key string) (string, string) {
	switch {
	case strings.HasPrefix(key, nginx+"session-cookie-"):
		return nginx + "affinity", "cookie"
	case strings.HasPrefix(key, onService+"sticky.cookie."):
		return onService + "sticky.cookie", "true"
	case key == nginx+"force-ssl-redirect", key == traefik+"router.tls", key == traefik+"router.entrypoints":
		return nginx + "ssl-redirect", "false" // or the route redirects anyway
	case strings.HasSuffix(key, "-redirect-code"):
		return strings.TrimSuffix(key, "-code"), "/a"
	}
	return "example.com/other", ""
}

// TestEveryAnnotationOfThePeersWorksOrWarns puts each annotation on an Ingress and on its Service. It must change what
// ingressd gets, or be named both to its writer and in a Problem.
func TestEveryAnnotationOfThePeersWorksOrWarns(t *testing.T) {
	var all []string
	for name := range strings.FieldsSeq(nginxAnnotations) {
		all = append(all, nginx+name)
	}
	for name := range strings.FieldsSeq(traefikAnnotations) {
		all = append(all, traefik+name)
	}
	c := newCluster(t)
	c.certificate("a/tls", "x")
	c.ingress("a/next", "x/p next ImplementationSpecific", "canary: true")
	// try returns the hosts, and what is said about the annotations.
	try := func(kind string, annotations map[string]string) (hosts map[string]*routing.Host, warnings, problems string) {
		svc := c.service("a/web", "{ports: [{port: 80}]}")
		ing := c.ingress("a/x", "x/p web ImplementationSpecific", "tls tls x")
		if kind == "Service" {
			svc.Annotations = annotations
		} else {
			ing.Annotations = annotations
		}
		r := c.compiler.Compile(c)
		for _, p := range r.Problems {
			problems += p.Message
		}
		return r.Config.Hosts, strings.Join(append(c.warnings(ing, true), ServiceAdvice(svc, nil)...), ""), problems
	}
	for _, annotation := range all {
		key, value, hasValue := strings.Cut(annotation, "=")
		if !hasValue {
			value = "true"
		}
		otherKey, otherValue := prerequisite(key)
		for _, kind := range []string{"Ingress", "Service"} {
			before, _, _ := try(kind, map[string]string{otherKey: otherValue})
			after, warnings, problems := try(kind, map[string]string{otherKey: otherValue, key: value})
			closed := after["x"] != nil && after["x"].Routes[0].Unavailable != ""
			works := !closed && !reflect.DeepEqual(before, after)
			warns := closed && warnings != "" || strings.Contains(warnings, key) && strings.Contains(problems, key)
			if !works && !warns {
				t.Errorf("%s: %q on the %s neither works nor warns; warnings %q, problems %q", key, value, kind, warnings, problems)
			}
		}
	}
}

func TestProtocolOfAService(t *testing.T) {
	const ofTraefik = "kubernetes.io/ingress.class: traefik"
	for _, tt := range []struct {
		name, port, scheme, annotation string
		want                           routing.Protocol
	}{
		{name: "https", port: "web", scheme: "https", annotation: lan, want: routing.HTTPS},
		{name: "h2c", port: "web", scheme: "h2c", annotation: lan, want: routing.GRPC},
		{name: "the Ingress decides", port: "web", scheme: "https", annotation: "backend-protocol: HTTP"},
		{name: "port name, by class", port: "https-web", annotation: ofTraefik, want: routing.HTTPS},
		{name: "port name, by annotation", port: "https", annotation: traefik + "router.tls: true", want: routing.HTTPS},
		{name: "port name, overridden", port: "https", scheme: "http", annotation: ofTraefik},
		{name: "port name, not for Traefik", port: "https", annotation: lan},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t)
			svc := c.service("a/web", "{ports: [{port: 80, name: "+tt.port+"}]}")
			if tt.scheme != "" {
				svc.Annotations = map[string]string{onService + "serversscheme": tt.scheme}
			}
			c.ingress("a/x", "x/ web", tt.annotation)
			r := c.compile()
			c.expectProblems(r)
			if got := r.Config.Hosts["x"].Routes[0].Protocol; got != tt.want {
				t.Errorf("protocol %q, want %q", got, tt.want)
			}
		})
	}
}

func TestMiddlewareOfAServiceClosesItsRoutes(t *testing.T) {
	c := newCluster(t)
	c.service("a/next", "{ports: [{port: 80}]}").Annotations = map[string]string{onService + "middlewares": "auth@file"}
	c.ingress("a/x", "x/ web", "x/p next")
	c.ingress("a/y", "x/ next", "canary: true")
	c.expect("x[a] /p>503 />a/web", "a/x: of the Service next is not supported", "a/y: correct the Service's annotations")
}

func TestUsualAuthSnippets(t *testing.T) {
	for _, tt := range []struct{ name, snippet string }{
		{"authentik", "proxy_set_header X-Forwarded-Host $http_host;\n"},
		{"Authelia", "# for Authelia\nproxy_set_header X-Forwarded-Method $request_method;\n" +
			"proxy_set_header X-Forwarded-Uri \"$request_uri\";"},
		{"empty", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t)
			c.ingress("a/x", "x/ web", "auth-url: http://auth", "auth-snippet: "+tt.snippet)
			c.expect("x[a] />a/web")
		})
	}
}

func TestUseRegexCountsForTheHost(t *testing.T) {
	const literal = "matched literally"
	c := newCluster(t)
	second := c.ingress("a/two", "x/two/[0-9]+ web ImplementationSpecific", "x/plain web ImplementationSpecific", shareHosts+": b")
	c.ingress("a/same", "x/ web", "rewrite-target: /")
	c.ingress("a/elsewhere", "y/.* web", "use-regex: true")
	c.ingress("b/guest", "x/b.* web", "use-regex: true")
	c.expect("x[a b] /two/[0-9]+>a/web /plain>a/web ~/b.*>b/web />a/web\ny[a] ~/.*>a/web", "a/two: "+literal)
	c.expectWarning(second, literal)
	c.ingress("a/first", "x/c.* web", "use-regex: true")
	c.expect("x[a b] ~/two/[0-9]+>a/web /plain>a/web ~/c.*>a/web ~/b.*>b/web />a/web\ny[a] ~/.*>a/web")
	c.expectWarning(second, "")
}

func TestRedirectWithoutPathsHasTheLowestPriority(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/moved", "x/ web", "permanent-redirect: https://y/").Spec.Rules[0].HTTP = nil
	c.ingress("a/app", "x/ web")
	c.ingress("a/next", "x/ next", "canary: true")
	c.expect("x[a] />a/web+a/next />")
}

func TestRewriteTargetThatEqualsThePath(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/ web ImplementationSpecific", "x/app api ImplementationSpecific", "default web", "rewrite-target: /")
	h := c.expect("[] default>a/web\nx[a] ~/app>a/api />a/web default>a/web").Config.Hosts["x"]
	if got := [...]string{h.Routes[0].Rewrite, h.Routes[1].Rewrite, h.Default.Rewrite}; got != [...]string{"/", "", ""} {
		t.Errorf("/app, / and the default backend are rewritten to %q, want only /app", got)
	}
}
