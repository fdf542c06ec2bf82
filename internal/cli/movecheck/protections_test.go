package movecheck

import (
	"slices"
	"strings"
	"testing"
)

// findingCase expects a line of one harm with the text want or, if that is empty, no line of that harm.
type findingCase struct {
	name, manifests string
	harm            Harm
	want            string
}

func expectFindings(t *testing.T, cases []findingCase) {
	t.Helper()
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			got := lines(t, tt.harm, annotate(tt.manifests, "APP", ""))
			found := slices.ContainsFunc(got, func(line string) bool { return strings.Contains(line, tt.want) })
			if found != (tt.want != "") {
				t.Errorf("%s: got %q, want %q", tt.harm, got, tt.want)
			}
		})
	}
}

func ingressClass(name, controller, annotations string) string {
	return manifest("networking.k8s.io/v1/IngressClass", name+", annotations: {"+annotations+"}", "controller: "+controller)
}

func traefikRoute(name, spec string) string {
	return middlewares() + manifest("traefik.io/v1alpha1/IngressRoute", name, spec)
}

func TestSnippetsAndAnnotations(t *testing.T) {
	global := func(snippet string) string { return nginxWith(`server-snippet: "`+snippet+`"`, "") }
	expectFindings(t, []findingCase{
		{"redirect of strangers", global("if ($lan = 0) { return 302 /; }"), Open, "a restriction"},
		{"included file", global("include /etc/nginx/lan.conf;"), Open, "a restriction"},
		{"beside a rate limit", global("limit_req zone=a; location /admin { internal; }"), Open, "a restriction"},
		{"closed path beside a list", global("location /a { allow 10.1.0.0/16; deny all; } location /b { deny all; }"), Open, "a restr"},
		{"login", global("auth_request /auth;"), Open, "authentication"},
		{"headers", global(`# a; b\nadd_header A 'b; c'; location /ws { proxy_http_version 1.1; }`), Open, ""},
		{"hash in a string", global("add_header A '#'; deny all;"), Open, "a restriction"},
		{"plug-ins", nginxWith("plugins: gate", ""), Open, "a restriction"},
		{"only the compiler knows it", ingress("a", "apisix", "/", "k8s.apisix.apache.org/http-block-methods: PUT"), Open, "a restriction"},
		{"about the backend", nginxWith("", nginx+"proxy-ssl-verify: 'on', "), Open, ""},
		{"list for everybody", ingress("a", "haproxy", "/", "haproxy.org/allow-list: 0.0.0.0/0"), Open, ""},
		{"NGINX's master", ingress("a", "nginx", "/", "nginx.org/mergeable-ingress-type: master, nginx.org/basic-auth-secret: s") +
			ingress("b", "nginx", "/b", ""), Open, "default/b (a.test): has authentication"},
		{"Cilium's own balancer", ingress("a", "cilium", "/", "ingress.cilium.io/loadbalancer-mode: dedicated"), Open, "a private"},
		{"Gateway's inverted ranges", annotate(httpRoute(""), "GATEWAY", ciliumRangesPolicy+": deny, "+
			"service.beta.kubernetes.io/load-balancer-source-ranges: 10.1.0.0/16"), Open, "admitted instead of refused"},
	})
}

func TestPolicies(t *testing.T) {
	response := func(code string) string {
		return manifest("gateway.envoyproxy.io/v1alpha1/HTTPRouteFilter", "f", "directResponse: {statusCode: "+code+"}") +
			manifest("gateway.networking.k8s.io/v1/HTTPRoute", "admin", `parentRefs: [{name: main}], rules: [{filters: [
				{type: ExtensionRef, extensionRef: {group: gateway.envoyproxy.io, kind: HTTPRouteFilter, name: f}}]}]`) + httpRoute("")
	}
	certificates := func(frontend string) string {
		return strings.Replace(envoy("ClientTrafficPolicy", onGateway, "tls: {clientValidation: {}}"), "port: 80, protocol: HTTP}]",
			"port: 443, protocol: HTTPS}], tls: {frontend: {"+frontend+"}}", 1)
	}
	expectFindings(t, []findingCase{
		{"route that only refuses", response("403"), Open, "HTTPRoute default/admin: has a restriction"},
		{"route that only answers", response("200"), Open, ""},
		{"script in a patch", envoy("EnvoyPatchPolicy", onGateway, "jsonPatches: [{name: envoy.filters.http.lua}]"), Open, "a restriction"},
		{"aborted requests", envoy("BackendTrafficPolicy", onRoute, "faultInjection: {abort: {httpStatus: 403}}"), Open, "a restriction"},
		{"rate limit", envoy("BackendTrafficPolicy", onRoute, "rateLimit: {}"), Ignored, "a rate limit"},
		{"processor beside a rate limit", httpRoute("") + manifest("gateway.kgateway.dev/v1alpha1/TrafficPolicy", "p",
			"targetRefs: [{"+onRoute+"}], extProc: {}, rateLimit: {}"), Open, "a restriction"},
		{"exception in an allow list", envoy("SecurityPolicy", onRoute, `authorization: {rules: [
			{action: Deny, principal: {clientCIDRs: [10.1.5.0/24]}}, {action: Allow, principal: {clientCIDRs: [10.1.0.0/16]}},
			{action: Deny, principal: {clientCIDRs: [0.0.0.0/0, '::/0']}}]}`), Open, "denylist-source-range: 10.1.5.0/24"},
		{"one target of two is missing", envoy("SecurityPolicy", onRoute+"}, {kind: HTTPRoute, name: b", "oidc: {}"), NotChecked,
			"HTTPRoute default/b"},
		{"target without a group", httpRoute("") + manifest("x.test/v1/Gate", "p", "targetRef: {"+onRoute+"}, jwt: {}"),
			Open, "authentication"},
		{"unknown words", httpRoute("") + manifest("x.test/v1/Gate", "p", "targetRef: {"+onRoute+"}, only: ann"),
			NotChecked, "Gate default/p"},
		{"Istio's path beside a list", istio("action: DENY, rules: [{from: [{source: {ipBlocks: [10.1.0.0/16]}}]}, " +
			"{to: [{operation: {paths: [/admin]}}]}]"), Open, "a restriction"},
		{"Istio admits all", istio("rules: [{}]"), Open, ""},
		{"Istio admits nobody", istio(""), Open, "a restriction"},
		{"Istio's tokens", istio("rules: [{from: [{source: {requestPrincipals: ['*']}}]}]"), Open, "authentication"},
		{"Istio's certificates", manifest("networking.istio.io/v1/VirtualService", "a", "gateways: [g]") +
			manifest("networking.istio.io/v1/Gateway", "g", "selector: {a: b}, servers: [{tls: {mode: MUTUAL}}]"), Open, "certificates"},
		{"Cilium refuses the world", nginxWith("", "") + manifest("cilium.io/v2/CiliumNetworkPolicy", "p",
			"endpointSelector: {}, ingressDeny: [{fromEntities: [world]}]"), Open, "default/app (a.test): has a private address"},
		{"certificates in the former field", strings.Replace(httpRoute(""), "port: 80, protocol: HTTP}]",
			"port: 443, protocol: HTTPS, tls: {frontendValidation: {caCertificateRefs: [{name: ca}]}}}]", 1), Open, "certificates"},
		{"certificates replaced", certificates("default: {validation: {}}"), Open, ""},
		{"optional certificates", certificates("default: {validation: {mode: AllowInsecureFallback}}"), Open, "certificates"},
		{"port without certificates", certificates("default: {validation: {}}, perPort: [{port: 443, tls: {}}]"), Open, "certificates"},
	})
}

func TestUnreadConfiguration(t *testing.T) {
	service := manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, ports: [{port: 80}]")
	controller := func(fields string) string {
		return service + workload("image: ingress-nginx/controller, "+fields, "") + ingress("app", "nginx", "/", "")
	}
	expectFindings(t, []findingCase{
		{"complete", nginxWith("", "") + service, NotChecked, ""},
		{"no Service", nginxWith("", ""), NotChecked, "the Service of Deployment default/proxy"},
		{"another program's class", controller("") + ingress("b", "haproxy", "/b", ""), NotChecked, "the controller haproxy"},
		{"another instance's class", controller("args: [--ingress-class=external]"), NotChecked, "the controller nginx"},
		{"flags for a shell", controller("command: [sh, -c, 'exec controller --configmap=a/b']"), NotChecked, "ConfigMap a/b"},
		{"ConfigMap by a variable", controller("args: [--configmap=$(CONFIG)]"), NotChecked, "$(CONFIG)"},
		{"own template", controller("volumeMounts: [{name: t, mountPath: /etc/nginx/template}]"), NotChecked, "/etc/nginx/template"},
		{"Contour", service + workload("image: contour", "") + ingress("a", "contour", "/", ""), NotChecked, "configuration is not read"},
		{"Istio's Gateway", manifest("networking.istio.io/v1/VirtualService", "a", "gateways: [b/g]"), NotChecked, "Gateway b/g"},
		{"Istio's overlay", gatewayClass("istio", "parametersRef: {kind: ConfigMap, name: p}") +
			manifest("v1/ConfigMap", "p", "service: '['"), NotChecked, "ConfigMap default/p"},
		{"login for an unread middleware", ingress("a", "traefik", "/", traefikRouter+"middlewares: x@file, "+withLogin),
			NotChecked, "x@file"},
		{"list for unread networks", nginxWith("block-cidrs: '${GUESTS}'", withDeny+", "), NotChecked, "a deny list"},
		{"class that only sounds like a tunnel", ingress("a", "cloudflare", "/", ""), NotChecked, "the class cloudflare"},
		{"encrypted value", ingress("a", "wherry", "/", "a: 'ENC[AES256_GCM,data:a]'"), NotChecked, "Ingress default/a"},
		{"two of a name", ingress("a", "wherry", "/", "") + ingress("a", "wherry", "/b", ""), NotChecked, "differing objects"},
	})
}

func TestTraefik(t *testing.T) {
	on := func(name, entryPoints string) string {
		return ingress(name, "traefik", "/"+name, traefikRouter+"entrypoints: '"+entryPoints+"'")
	}
	inFile := func(config string) string {
		return workload("image: traefik", "volumes: [{name: v, configMap: {name: c}}]") +
			manifest("v1/ConfigMap", "c", "a.yml: 'http: {middlewares: {x: {"+config+"}}}'") +
			ingress("a", "traefik", "/", traefikRouter+"middlewares: x@file")
	}
	expectFindings(t, []findingCase{
		{"default entry point", workload("image: traefik, args: [--entryPoints.websecure.asDefault=true]", "") + on("a", "") +
			on("b", "public"), Open, "default/a (a.test): has a private address"},
		{"all entry points", on("a", "") + on("b", "public"), Open, ""},
		{"further entry point", on("a", "websecure") + on("b", "websecure,tunnel"), Open, "which the clients of tunnel do not reach"},
		{"further private entry point", on("a", "websecure") + on("b", "websecure,vpn"), Open, ""},
		{"parent", traefikRoute("a", "parentRefs: [{name: b}], routes: [{middlewares: [{name: sso}]}]") +
			traefikRoute("b", "parentRefs: [{name: a}]"), Open, "default/b: has authentication"},
		{"missing parent", traefikRoute("b", "parentRefs: [{name: a}]"), Open, "was not read"},
		{"middleware of a backend", traefikRoute("a", "routes: [{services: [{name: a, middlewares: [{name: sso}]}]}]"),
			Open, "authentication"},
		{"login in a file", inFile("basicAuth: {usersFile: a}"), Open, "authentication"},
		{"headers in a file", inFile("headers: {frameDeny: true}"), Open, ""},
		{"variables", middlewares() + on("a", "web") + workload("image: traefik, envFrom: [{configMapRef: {name: c}}]", "") +
			manifest("v1/ConfigMap", "c", "TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES: default-sso@kubernetescrd"), Open, "authentication"},
		{"default TLS options", on("a", "") + manifest("traefik.io/v1alpha1/TLSOption", "default",
			"clientAuth: {clientAuthType: RequireAndVerifyClientCert}"), Open, "client certificates"},
	})
}

func TestSuccessors(t *testing.T) {
	const api = "match: 'Host(`a.test`) && (PathPrefix(`/api`) || Path(`/ping`))'"
	split := func(rule, path, annotation string) string {
		return traefikRoute("a", "routes: [{match: 'Host(`a.test`)', middlewares: [{name: sso}]}, {"+rule+"}]") +
			ingress("a", "traefik", "/", annotation) + ingress("public", "traefik", path, "")
	}
	hostless := traefikRoute("a", "routes: [{match: 'PathPrefix(`/`)', middlewares: [{name: lan}], services: [{name: app}]}]")
	expectFindings(t, []findingCase{
		{"public path", split(api, "/api", withLogin), Open, ""},
		{"no login for the rest", split(api, "/api", ""), Open, "authentication"},
		{"another path", split(api, "/admin", withLogin), Open, "authentication"},
		{"prefix for an exact path", split(api, "/ping", withLogin), Open, "authentication"},
		{"outranked path", split(api+", priority: 1", "/api", withLogin), Open, "authentication"},
		{"protected path", split(api+", middlewares: [{name: sso}]", "/api", withLogin), Open, "authentication"},
		{"path with a key", split("match: 'Host(`a.test`) && PathPrefix(`/api`) && Header(`k`, `v`)'", "/api", withLogin),
			Open, "authentication"},
		{"all other paths", split("match: 'Host(`a.test`) && !PathPrefix(`/api`)'", "/api", withLogin), Open, "authentication"},
		{"no host, replaced", hostless + ingress("a", "traefik", "/", withList), Open, ""},
		{"no host, not replaced", hostless + ingress("a", "traefik", "/", ""), Open, "an allow list"},
	})
}

func TestExposure(t *testing.T) {
	beside := func(class string) string { return ingress("a", class, "/a", "") + ingress("b", "external", "/b", "") }
	admin := func(class, own, other string) string {
		return ingress("a", class, "/admin", own) + ingress("b", class, "/", other)
	}
	prefix := strings.NewReplacer("ImplementationSpecific", "Prefix").Replace
	const regexp = nginx + "use-regex: 'true'"
	expectFindings(t, []findingCase{
		{"negated name", beside("non-public"), Open, "share an address"},
		{"similar name", beside("nginx-extra"), Open, "share an address"},
		{"no class", beside("null"), Open, "has no class"},
		{"nginx in a tailnet", beside("a") + ingressClass("a", "k8s.io/nginx-tailscale", ""), Open, "share an address"},
		{"class without Ingresses", ingress("a", "lan", "/", "") + ingressClass("external", "k8s.io/a", ""), Open, "share an address"},
		{"beside a tunnel's class", ingress("a", "lan", "/", "") + ingressClass("b", "tailscale.com/ts-ingress", ""), Open, ""},
		{"Gateway of all classes", beside("lan") + ingressClass("lan", "k8s.io/a", "wherry.dev/gateway: a/main") +
			manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-gateway: a/main"), Open, "share an address"},
		{"public Gateway", ingress("a", "lan", "/", "") + ingressClass("lan", "k8s.io/a", "wherry.dev/gateway: a/external"),
			Open, "a/external"},
		{"class of an IngressRoute", traefikRoute("a", "ingressClassName: lan") + traefikRoute("b", "ingressClassName: external"),
			Open, "IngressRoute default/a: its class"},
		{"PROXY protocol", nginxWith("use-proxy-protocol: 'true'", withList+", "), Open, "ingress-trusted-proxies"},
		{"login within a list", admin("nginx", withLogin+", "+withList, withList), Open, "/admin.php"},
		{"narrower list", admin("nginx", withList, nginx+"allowlist-source-range: 10.0.0.0/8"), Open, "/admin.php"},
		{"deny list", admin("nginx", withDeny, ""), Open, "/admin.php"},
		{"same protection", admin("nginx", withList, withList), Open, ""},
		{"unread Service", strings.ReplaceAll(admin("nginx", withLogin, ""), "service: {name: app", "service: {name: b"),
			Open, "/admin.php"},
		{"half of the remedy", prefix(admin("traefik", withLogin+", "+regexp, "")), Open, "/admin.php"},
		{"nginx's Prefix", prefix(admin("nginx", withLogin, "")), Open, ""},
		{"nginx's Prefix beside an expression", prefix(admin("nginx", withLogin, regexp)), Open, "/admin.php"},
	})
}

func TestObjectsAndSettings(t *testing.T) {
	storageClass := func(provisioner string) string {
		return "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: a}, provisioner: " + provisioner + "}"
	}
	expectFindings(t, []findingCase{
		{"unknown field", manifest("v1/Service", "a", "loadBalancerSourceRange: [10.1.0.0/16]"), Ignored, "spec.loadBalancerSourceRange"},
		{"wrong type", manifest("v1/Service", "a", "ports: 80"), CannotRun, "the API refuses it"},
		{"runtime class", workload("image: a", "runtimeClassName: nvidia"), CannotRun, "CDI"},
		{"containerd", workload("image: a", "volumes: [{name: v, hostPath: {path: /run/containerd}}]"), CannotRun, "containerd"},
		{"k3s' class", storageClass(localPathProvisioner), BuiltIn, "local volumes"},
		{"Longhorn", storageClass("driver.longhorn.io"), NeedsSetting, "Longhorn"},
		{"external address", manifest("v1/Service", "a", "externalIPs: [10.1.0.9]"), NeedsSetting, "external-ips"},
		{"balancer's class", manifest("v1/Service", "a", "type: LoadBalancer, loadBalancerClass: a/b"), NeedsSetting, "loadBalancerClass"},
		{"inverted ranges", manifest("v1/Service", "a, annotations: {"+ciliumRangesPolicy+": Deny}", "type: LoadBalancer"),
			Open, "instead"},
		{"default certificate", workload("image: ingress-nginx/controller, args: [--default-ssl-certificate, a/b]", ""),
			NeedsSetting, "a/b"},
		{"isolated backend", httpRoute("") + manifest("networking.k8s.io/v1/NetworkPolicy", "p", "podSelector: {}"),
			NeedsSetting, "admit the"},
	})
}

func TestTraefikRefusesWithoutAProtection(t *testing.T) {
	with := func(middleware string) string {
		return manifest("traefik.io/v1alpha1/Middleware", "p", middleware) +
			ingress("a", "traefik", "/", traefikRouter+"middlewares: default-p@kubernetescrd")
	}
	redirect := func(from, to string) string {
		return with("redirectRegex: {regex: '" + from + "', replacement: '" + to + "'}")
	}
	inFile := workload("image: traefik", "volumes: [{name: v, configMap: {name: c}}]") +
		manifest("v1/ConfigMap", "c", "a.yml: 'http: {middlewares: {x: {redirectRegex: {regex: /admin, replacement: /}}}}'") +
		ingress("a", "traefik", "/", traefikRouter+"middlewares: x@file")
	match := func(condition string) string {
		return traefikRoute("a", "routes: [{match: 'Host(`a.test`) && "+condition+"'}]") + ingress("a", "traefik", "/", "")
	}
	expectFindings(t, []findingCase{
		{"redirect of a path", redirect("^https://([^/]+)/admin.*", "https://$1/"), Open, "a restriction"},
		{"redirect of all", redirect(".*", "https://b.test"), Open, "a restriction"},
		{"redirect in a file", inFile, Open, "a restriction"},
		{"redirect of the root", redirect("^https://a.test/?$", "https://a.test/admin"), Open, ""},
		{"redirect to another name", redirect("^https://www.([^/]+).test/(.*)", "https://$1.test/$2"), Open, ""},
		{"discovery", redirect("https://(.*)/.well-known/caldav", "https://$1/dav"), Open, ""},
		{"replaced path", with("replacePathRegex: {regex: ^/admin, replacement: /404}"), Open, "a restriction"},
		{"fixed path", with("replacePath: {path: /404}"), Open, "a restriction"},
		{"moved path", with("replacePathRegex: {regex: '^/api/(.*)', replacement: /$1}"), Open, ""},
		{"key in a header", match("Header(`X-Token`, `s`)"), Open, "a restriction"},
		{"key in the query", match("QueryRegexp(`key`, `s`)"), Open, "a restriction"},
		{"only reading", match("Method(`GET`)"), Open, "a restriction"},
		{"excluded path", match("!PathPrefix(`/admin`)"), Open, "a restriction"},
		{"WebSocket", match("Headers(`Upgrade`, `websocket`)"), Open, ""},
	})
}

// A tunnel in the cluster passes the source ranges of a load balancer.
func TestSourceRangesReplaceNoListOfAProxy(t *testing.T) {
	const ranges = "service.beta.kubernetes.io/load-balancer-source-ranges: 10.1.0.0/16"
	class := ingressClass("edge", "k8s.io/ingress-nginx", "metallb.io/loadBalancerIPs: 10.1.0.9, "+ranges)
	proxy := func(config string) string {
		return strings.Replace(nginxWith(config, ""), "ingressClassName: nginx", "ingressClassName: edge", 1)
	}
	service := manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, loadBalancerSourceRanges: [10.1.0.0/16]")
	expectFindings(t, []findingCase{
		{"Gateway", annotate(envoy("SecurityPolicy", onGateway, envoyList), "GATEWAY", ranges), Open, "an allow list"},
		{"class", class + proxy("whitelist-source-range: 10.1.0.0/16"), Open, "an allow list"},
		{"former ranges", class + proxy("") + service, Open, ""},
		{"two paths", class + ingress("a", "edge", "/admin", "") + ingress("b", "edge", "/", ""), Open, ""},
	})
}

func TestAllowListBesideAnOpenWebhook(t *testing.T) {
	withFlag := func(flag string) string {
		return workload("image: ingress-nginx/controller:v1, args: ['"+flag+"']", "") + ingress("app", "nginx", "/", "") +
			manifest("networking.k8s.io/v1/NetworkPolicy", "p", "podSelector: {matchLabels: {app: proxy}}, "+
				"ingress: [{from: [{ipBlock: {cidr: 10.1.0.0/16}}]}, {ports: [{port: 8443}]}]")
	}
	expectFindings(t, []findingCase{
		{"the webhook's port", withFlag("--validating-webhook=:8443"), Open, "an allow list by NetworkPolicy"},
		{"the port for HTTPS", withFlag("--https-port=8443"), Open, ""},
	})
}

// An application may trust the headers that its authentication server sets. Unless the replacement names them, any client can send them.
func TestLoginIsReplacedOnlyWithItsHeaders(t *testing.T) {
	traefik := func(middleware string) string {
		return ingress("app", "traefik", "/", traefikRouter+"middlewares: "+middleware+", APP")
	}
	const forwardAuth = "forwardAuth: {authResponseHeaders: [Remote-User, Remote-Groups]}"
	for _, tt := range []struct{ name, manifests string }{
		{"Traefik's object", manifest("traefik.io/v1alpha1/Middleware", "x", forwardAuth) + traefik("default-x@kubernetescrd")},
		{"Traefik's file", workload("image: traefik", "volumes: [{name: v, configMap: {name: c}}]") +
			manifest("v1/ConfigMap", "c", "a.yml: 'http: {middlewares: {x: {"+forwardAuth+"}}}'") + traefik("x@file")},
		{"nginx", nginxWith("global-auth-url: 'http://sso/', global-auth-response-headers: 'Remote-User, Remote-Groups'", "")},
		{"Envoy", envoy("SecurityPolicy", onRoute, "extAuth: {http: {headersToBackend: [Remote-User, Remote-Groups]}}")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			const remedy = "auth-response-headers: Remote-User,Remote-Groups"
			with := func(annotations string) string { return annotate(tt.manifests, "APP", annotations) }
			const headers = withLogin + ", " + nginx + "auth-response-headers: "
			expectFindings(t, []findingCase{
				{"no login", with(""), Open, remedy},
				{"no headers", with(withLogin), Open, remedy},
				{"one header", with(headers + "Remote-User"), Open, remedy},
				{"both headers", with(headers + "'remote-groups, remote-user'"), Open, ""},
				{"passwords", with(nginx + "auth-type: basic, " + nginx + "auth-secret: s"), Open, ""},
			})
		})
	}
}

func TestFilterReplacesALoginOnlyWithItsHeaders(t *testing.T) {
	policy := manifest("gateway.envoyproxy.io/v1alpha1/SecurityPolicy", "p",
		"targetRefs: [{"+onRoute+"}], extAuth: {http: {headersToBackend: [Remote-User, Remote-Groups]}}")
	with := func(http string) string {
		filter := "filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: sso, port: 80}, http: {" + http + "}}}]"
		return annotate(httpRoute(filter), "APP", "") + policy
	}
	const both = "allowedResponseHeaders: [Remote-User, Remote-Groups]"
	expectFindings(t, []findingCase{
		{"both headers", with(both), Open, ""},
		{"one header", with("allowedResponseHeaders: [Remote-User]"), Open, "Remote-Groups"},
		{"Anubis is no login", with(both + ", path: /.within.website/x/cmd/anubis/api/check"), Open, "auth-url"},
	})
}

// The tunnel of a public class reaches every class at the same address, and its pod is in the usual list of private networks.
func TestAllowListSeesTheTunnelOfAnotherClass(t *testing.T) {
	const privateNetworks = nginx + "allowlist-source-range: '10.0.0.0/8,192.168.0.0/16'"
	classes := func(annotations string) string {
		return ingress("a", "internal", "/a/", privateNetworks) + ingress("b", "external", "/b/", "") +
			ingressClass("internal", "k8s.io/internal", annotations) + ingressClass("external", "k8s.io/external", "")
	}
	external := workload("image: ingress-nginx/controller, args: [--ingress-class=external, --configmap=default/c]", "") +
		manifest("v1/ConfigMap", "c", "use-forwarded-headers: 'true'")
	tunnel := workload("image: 'docker.io/cloudflare/cloudflared:2026.1.0'", "")
	entryPoints := ingress("a", "traefik", "/a/", traefikRouter+"entrypoints: lan, "+privateNetworks) +
		ingress("b", "traefik", "/b/", traefikRouter+"entrypoints: public")
	sharedGateway := envoy("ClientTrafficPolicy", onGateway, "clientIPDetection: {}") + ingress("a", "internal", "/a/", privateNetworks) +
		ingressClass("internal", "k8s.io/internal", "wherry.dev/gateway: default/main")
	trusted := manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-trusted-proxies: 10.244.0.0/16")
	const want = "default/a (a.test): its list of addresses would see the tunnel"
	expectFindings(t, []findingCase{
		{"the other controller trusts a proxy", classes("") + external, Open, want},
		{"a tunnel's workload", classes("") + tunnel, Open, want},
		{"another entry point", entryPoints + tunnel, Open, want},
		{"a Gateway's address", sharedGateway, Open, want},
		{"no tunnel", classes(""), Open, ""},
		{"an address of its own", classes("metallb.io/loadBalancerIPs: 10.1.0.9") + external, Open, ""},
		{"trusted tunnel", classes("") + tunnel + trusted, Open, ""},
		{"nothing is joined", ingress("a", "nginx", "/a/", privateNetworks) + ingress("b", "nginx", "/b/", "") + tunnel, Open, ""},
	})
}

// Classes are not the only way to keep private routes from the proxy that faces the Internet.
func TestRoutesThatAProxyLeavesOut(t *testing.T) {
	with := func(image, flag string) string {
		return workload("image: "+image+", args: ['"+flag+"']", "") + ingress("a", "null", "/", "")
	}
	beside := func(entryPoint string) string {
		return ingress("a", "traefik", "/a", traefikRouter+"entrypoints: websecure") +
			ingress("b", "traefik", "/b", traefikRouter+"entrypoints: "+entryPoint)
	}
	const want = "serves only the routes"
	expectFindings(t, []findingCase{
		{"Traefik's labels", with("traefik", "--providers.kubernetescrd.labelSelector=traffic=external"), NotChecked, want},
		{"Traefik's namespaces", with("traefik", "--providers.kubernetesingress.namespaces=dmz"), NotChecked, want},
		{"nginx's namespaces", with("ingress-nginx/controller", "--watch-namespace-selector=zone=dmz"), NotChecked, want},
		{"entry point of a tunnel", beside("cloudflared"), Open, "default/a (a.test): has a private address"},
		{"entry point of a DMZ", beside("dmz"), Open, "default/a (a.test): has a private address"},
	})
}

// Authelia's rules and many applications skip the login for private networks. A tunnel's pod is in one.
func TestTunnelMakesVisitorsLocal(t *testing.T) {
	behindProxy := nginxWith("use-forwarded-headers: 'true'", withLogin+", ")
	trusted := manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-trusted-proxies: 10.244.0.0/16")
	service := manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, ports: [{port: 80}]")
	const want = "ingress-trusted-proxies"
	expectFindings(t, []findingCase{
		{"nginx trusts a proxy", behindProxy, NotChecked, want},
		{"Envoy trusts a proxy", envoy("ClientTrafficPolicy", onGateway, "clientIPDetection: {}"), NotChecked, want},
		{"a tunnel's workload", httpRoute("") + workload("image: cloudflare/cloudflared", ""), NotChecked, want},
		{"trusted tunnel", behindProxy + service + trusted, NotChecked, ""},
		{"no routes", workload("image: cloudflare/cloudflared", ""), NotChecked, ""},
	})
}

// An application that trusts Remote-User is safe on its public paths only while the proxy removes the client's own header.
func TestRemovedIdentityHeaders(t *testing.T) {
	middleware := func(spec string) string { return manifest("traefik.io/v1alpha1/Middleware", "x", spec) }
	inFile := func(config string) string {
		return workload("image: traefik", "volumes: [{name: v, configMap: {name: c}}]") +
			manifest("v1/ConfigMap", "c", "a.yml: 'http: {middlewares: {x: {"+config+"}}}'")
	}
	snippet := func(text string) string { return nginxWith("", nginx+"configuration-snippet: '"+text+"', ") }
	const removal = `headers: {customRequestHeaders: {Remote-User: ""}}`
	const expression = "forwardAuth: {authResponseHeadersRegex: ^X-}"
	const want = "keeps clients from sending remote-user"
	expectFindings(t, []findingCase{
		{"Traefik's object", middleware(removal), NotChecked, want},
		{"Traefik's file", inFile(removal), NotChecked, want},
		{"Tailscale's header", middleware(`headers: {customRequestHeaders: {Tailscale-User-Login: ""}}`), NotChecked, "user-login"},
		{"client certificates of ingress-nginx", nginxWith("", nginx+"auth-tls-secret: default/ca, "), NotChecked, "ssl-client-subject-dn"},
		{"expression", middleware(expression), NotChecked, "sending ^x-"},
		{"expression in a file", inFile(expression), NotChecked, "sending ^x-"},
		{"name from a password", middleware("basicAuth: {headerField: Remote-User}"), NotChecked, want},
		{"emptied in a snippet", snippet(`proxy_set_header Remote-User "";`), NotChecked, want},
		{"cleared in a snippet", snippet(`more_clear_input_headers "X-A" "Remote-User";`), NotChecked, want},
		{"global snippet", nginxWith("location-snippet: 'proxy_set_header Remote-User $user;'", ""), NotChecked, want},
		{"nginx's ConfigMap", nginxWith("proxy-set-headers: default/h", "") + manifest("v1/ConfigMap", "h", "Remote-User: ''"),
			NotChecked, want},
		{"Envoy", envoy("ClientTrafficPolicy", onGateway, "headers: {earlyRequestHeaders: {remove: [Remote-User]}}"), NotChecked, want},
		{"Envoy's claims", envoy("SecurityPolicy", onRoute, "jwt: {providers: [{claimToHeaders: [{header: Remote-User}]}]}"),
			NotChecked, want},
		{"other headers", middleware("headers: {customRequestHeaders: {X-Forwarded-Proto: https, User-Agent: a, Authorization: b}}"),
			NotChecked, ""},
	})
}

// Wherry serves an Ingress to the clients of all of Traefik's entry points.
func TestEntryPointsThatARouteIsNotOn(t *testing.T) {
	traefik := workload("image: traefik, args: [--entryPoints.web.address=:80]", "") +
		manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, ports: [{port: 80}]")
	on := func(name, entryPoints, annotation string) string {
		object := ingress(name, "traefik", "/", traefikRouter+"entrypoints: '"+entryPoints+"', "+annotation)
		return strings.Replace(object, "a.test", name+".test", 1)
	}
	pair := func(a, b string) string { return traefik + on("a", a, "") + on("b", b, "") }
	declared := workload("image: traefik, args: [--entryPoints.external.address=:9443]", "")
	tunnel := strings.ReplaceAll(workload("image: cloudflare/cloudflared", ""), "proxy", "tunnel")
	const want = "default/a: not on Traefik's entry point "
	expectFindings(t, []findingCase{
		{"public entry point that no route names", declared + on("a", "websecure", "") + on("b", "", ""), Open,
			"default/a (a.test): has a private address"},
		{"name that says nothing", pair("websecure", "edge"), NotChecked, want + "edge"},
		{"only port 80", pair("web", "websecure"), NotChecked, want + "websecure"},
		{"only port 80, beside a route on all", pair("web", ""), NotChecked, want + "websecure"},
		{"tunnel to port 80", pair("websecure", "web") + tunnel, NotChecked, want + "web,"},
		{"port 80 redirects", pair("websecure", "web,websecure"), NotChecked, ""},
		{"private entry point", pair("websecure", "vpn"), NotChecked, ""},
		{"dashboard", pair("websecure", "traefik"), NotChecked, ""},
		{"protected", traefik + on("a", "web", withList) + on("b", "websecure", ""), NotChecked, ""},
		{"one host on both", strings.Replace(pair("web", "websecure"), "b.test", "a.test", 1), NotChecked, ""},
	})
}

// Traefik's trustedIPs usually name k3s' pod network or Cloudflare's servers. Neither has the tunnel's pod after the move.
func TestTrustedProxiesIncludeTheTunnel(t *testing.T) {
	trusting := func(networks, pod string) string {
		return ingress("a", "wherry", "/", nginx+"allowlist-source-range: 10.0.0.0/8") + workload("image: cloudflare/cloudflared", pod) +
			manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-trusted-proxies: "+networks)
	}
	const want = "Deployment default/proxy: is a tunnel"
	expectFindings(t, []findingCase{
		{"the former pod network", trusting("10.42.0.0/16", ""), NotChecked, want},
		{"Cloudflare's servers", trusting("173.245.48.0/20", ""), NotChecked, want},
		{"one node's pods", trusting("10.244.1.0/24", ""), NotChecked, want},
		{"the pod network", trusting("10.244.0.0/16", ""), NotChecked, ""},
		{"a wider network", trusting("10.0.0.0/8", ""), NotChecked, ""},
		{"on the host's network", trusting("192.168.1.2", "hostNetwork: true"), NotChecked, ""},
	})
}

func TestEntryPointWithOnePathOfAHost(t *testing.T) {
	traefik := func(flags string) string {
		return workload("image: traefik, args: [--entryPoints.web.address=:80, "+flags+"]", "") +
			manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, ports: [{port: 80}]")
	}
	on := func(name, path, entryPoints string) string {
		return ingress(name, "traefik", path, traefikRouter+"entrypoints: '"+entryPoints+"'")
	}
	matching := func(name, paths, entryPoint string) string {
		return manifest("traefik.io/v1alpha1/IngressRoute", name,
			"entryPoints: ["+entryPoint+"], routes: [{match: 'Host(`a.test`)"+paths+"'}]")
	}
	tunnel := strings.ReplaceAll(workload("image: cloudflare/cloudflared", ""), "proxy", "tunnel") +
		manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-trusted-proxies: 10.244.0.0/16")
	twoHosts := on("a", "/", "websecure") + strings.Replace(on("b", "/", ""), "a.test", "b.test", 1) + tunnel
	const want = "default/a: not on Traefik's entry point "
	expectFindings(t, []findingCase{
		{"Ingress for a webhook", traefik("") + on("a", "/", "web") + on("b", "/hook", "websecure"), NotChecked, want + "websecure"},
		{"IngressRoute for a webhook", traefik("") + matching("a", "", "websecure") + matching("b", " && PathPrefix(`/hook`)", "edge"),
			NotChecked, want + "edge"},
		{"the same path", traefik("") + on("a", "/x", "web") + on("b", "/x", "websecure"), NotChecked, ""},
		{"the whole host", traefik("") + matching("a", " && Path(`/x`)", "web") + matching("b", "", "websecure"), NotChecked, ""},
		{"port 80 serves", traefik("") + twoHosts, NotChecked, want + "web,"},
		{"port 80 redirects", traefik("--entryPoints.web.http.redirections.entryPoint.to=:443") + twoHosts, NotChecked, ""},
	})
}

func TestHeadersThatAreReplaced(t *testing.T) {
	const headers = withLogin + ", " + nginx + "auth-response-headers: "
	service := manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, ports: [{port: 80}]")
	traefik := func(annotations string) string {
		return workload("image: traefik, args: [--entryPoints.web.address=:80]", "") + service +
			manifest("traefik.io/v1alpha1/Middleware", "x", `headers: {customRequestHeaders: {Remote-User: ""}}`) +
			ingress("a", "traefik", "/", traefikRouter+"middlewares: default-x@kubernetescrd, "+annotations) +
			ingress("unrelated", "traefik", "/b/", "")
	}
	snippet := func(key, text string) string { return service + nginxWith("", nginx+key+"-snippet: '"+text+"', ") }
	class := manifest("gateway.networking.k8s.io/v1/GatewayClass", "old", "controllerName: envoy")
	with := func(manifests, annotations string) string { return class + annotate(manifests, "APP", annotations) }
	wildcard := envoy("SecurityPolicy", onRoute, "extAuth: {http: {headersToBackend: [x-authentik-*]}}")
	grpc := envoy("SecurityPolicy", onRoute, "extAuth: {grpc: {}}")
	custom := istio("action: CUSTOM, rules: [{}]")
	early := manifest("gateway.envoyproxy.io/v1alpha1/ClientTrafficPolicy", "p", "headers: {earlyRequestHeaders: {remove: [Remote-User]}}")
	const filter = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [remote-user]}}]"
	const want = "keeps clients from sending "
	expectFindings(t, []findingCase{
		{"another header", traefik(headers + "Remote-Name"), NotChecked, want + "remote-user"},
		{"named for auth-url", traefik(headers + "Remote-User"), NotChecked, ""},
		{"no filter", with(httpRoute("")+early, ""), NotChecked, want + "remote-user"},
		{"removed by a filter", with(httpRoute(filter)+early, ""), NotChecked, ""},
		{"literal wildcard", with(wildcard, headers+"x-authentik-*"), NotChecked, want + "x-authentik-*"},
		{"names for a wildcard, checked", with(wildcard, headers+"X-authentik-username"), NotChecked, ""},
		{"names for a wildcard, not open", with(wildcard, headers+"X-authentik-username"), Open, ""},
		{"gRPC", with(grpc, withLogin), NotChecked, want},
		{"Istio", with(custom, withLogin), NotChecked, want},
		{"Istio, with headers", with(custom, headers+"Remote-User"), NotChecked, ""},
		{"no identity", snippet("configuration", "proxy_set_header Remote-Host $a; proxy_set_header X-Auth-Request-Redirect $b;"),
			NotChecked, ""},
		{"for the authentication server", snippet("auth", "proxy_set_header X-Auth-Token a;"), NotChecked, ""},
	})
}

// On a rented server, people bind the proxy to the server's address in a tailnet, or to loopback behind a tunnel.
func TestProxyAtAPrivateAddress(t *testing.T) {
	with := func(container, pod, service string) string {
		return workload(container, pod) + ingress("a", "null", "/", "") +
			manifest("v1/Service", "proxy", "selector: {app: proxy}, ports: [{port: 80}], "+service)
	}
	hostPort := func(address string) string {
		return with("image: traefik, ports: [{containerPort: 80, hostPort: 80, hostIP: '"+address+"'}]", "", "")
	}
	entryPoints := func(web, websecure string) string {
		return with("image: traefik, args: ['--entryPoints.metrics.address=:9100', '--entryPoints.web.address="+web+
			"', '--entryPoints.websecure.address="+websecure+"']", "hostNetwork: true", "")
	}
	const want = "default/a (a.test): has a private address"
	expectFindings(t, []findingCase{
		{"host port in a tailnet", hostPort("100.100.1.2"), Open, want},
		{"host port on loopback", hostPort("127.0.0.1"), Open, want},
		{"host port in the LAN", hostPort("192.168.1.2"), Open, ""},
		{"external address in a tailnet", with("image: traefik", "", "externalIPs: [100.100.1.2]"), Open, want},
		{"one external address in the LAN", with("image: traefik", "", "externalIPs: [100.100.1.2, 192.168.1.2]"), Open, ""},
		{"load balancer in a tailnet", with("image: traefik", "", "type: LoadBalancer, loadBalancerIP: 100.100.1.2"), Open, want},
		{"entry points in a tailnet", entryPoints("100.100.1.2:80/tcp", "100.100.1.2:443"), Open, want},
		{"one entry point at all addresses", entryPoints("100.100.1.2:80", ":443"), Open, ""},
		{"nginx on loopback", with("image: ingress-nginx/controller, args: [--watch-ingress-without-class, --configmap=default/c]",
			"hostNetwork: true", "") + manifest("v1/ConfigMap", "c", "bind-address: 127.0.0.1"), Open, want},
	})
}

// A chart may bring an Ingress without a class, which has never been served.
func TestIngressThatNoProxyServes(t *testing.T) {
	with := func(image, flag, annotation string) string {
		return workload("image: "+image+", args: ['"+flag+"']", "") + ingress("a", "null", "/", annotation)
	}
	const controller = "ingress-nginx/controller"
	isDefault := ingressClass("nginx", "k8s.io/ingress-nginx", "ingressclass.kubernetes.io/is-default-class: 'true'")
	const want = "default/a (a.test): has no class, so no controller"
	expectFindings(t, []findingCase{
		{"nginx", with(controller, "--v=1", ""), Open, want},
		{"nginx takes it", with(controller, "--watch-ingress-without-class=true", ""), Open, ""},
		{"nginx takes it, by a flag alone", with(controller, "--watch-ingress-without-class", ""), Open, ""},
		{"default class", with(controller, "--v=1", "") + isDefault, Open, ""},
		{"protected", with(controller, "--v=1", withLogin), Open, ""},
		{"Traefik", with("traefik", "--providers.kubernetesingress", ""), Open, ""},
		{"Traefik for one class", with("traefik", "--providers.kubernetesingress.ingressClass=edge", ""), Open, want},
	})
}
