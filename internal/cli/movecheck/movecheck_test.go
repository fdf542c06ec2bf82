package movecheck

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/cli/movecheck/inventory"
)

// lines returns the findings of one harm.
func lines(t *testing.T, harm Harm, manifests string) (out []string) {
	t.Helper()
	var v inventory.Inventory
	v.Read("test", strings.NewReader(strings.ReplaceAll(manifests, "\t", " ")))
	findings, err := Check(&v)
	if err != nil || len(v.Gaps) > 0 {
		t.Fatalf("error %v, gaps %v", err, v.Gaps)
	}
	for _, f := range findings {
		if f.Harm == harm {
			out = append(out, strings.Join(f.Subjects, ", ")+": "+f.Message)
		}
	}
	return out
}

// manifest returns a document. kind is GROUP/VERSION/KIND, and name may be followed by further metadata.
func manifest(kind, name, spec string) string {
	i := strings.LastIndexByte(kind, '/')
	field := "spec"
	if kind == "v1/ConfigMap" {
		field = "data"
	}
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, %s: {%s}}\n", kind[:i], kind[i+1:], name, field, spec)
}

// In these manifests, a test replaces APP, GATEWAY or CLASS by an annotation.

func httpRoute(rule string) string {
	return manifest("gateway.networking.k8s.io/v1/Gateway", "main, annotations: {GATEWAY}",
		"gatewayClassName: old, listeners: [{name: web, port: 80, protocol: HTTP}]") +
		manifest("gateway.networking.k8s.io/v1/HTTPRoute", "app, annotations: {APP}",
			"hostnames: [a.test], parentRefs: [{name: main}], rules: [{backendRefs: [{name: app, port: 80}], "+rule+"}]") +
		manifest("v1/Service", "app", "selector: {app: app}, ports: [{port: 80}]")
}

func ingress(name, class, path, annotations string) string {
	return manifest("networking.k8s.io/v1/Ingress", name+", annotations: {"+annotations+"}", "ingressClassName: "+class+
		", rules: [{host: a.test, http: {paths: [{path: "+path+", pathType: ImplementationSpecific, "+
		"backend: {service: {name: app, port: {number: 80}}}}]}}]") +
		manifest("v1/Service", "app", "selector: {app: app}, ports: [{port: 80}]")
}

func workload(container, pod string) string {
	return manifest("apps/v1/Deployment", "proxy", "selector: {matchLabels: {app: proxy}}, template: {metadata: {labels: {app: proxy}}, "+
		"spec: {containers: [{name: c, "+container+"}], "+pod+"}}")
}

func nginxWith(config, annotations string) string {
	return workload("image: ingress-nginx/controller:v1, args: [--configmap=$(POD_NAMESPACE)/config]", "") +
		manifest("v1/ConfigMap", "config", config) + ingress("app", "nginx", "/", annotations+"APP")
}

func envoy(kind, target, spec string) string {
	return httpRoute("") + manifest("gateway.envoyproxy.io/v1alpha1/"+kind, "p", "targetRefs: [{"+target+"}], "+spec)
}

func istio(spec string) string {
	return httpRoute("") + manifest("security.istio.io/v1/AuthorizationPolicy", "p", spec)
}

func gatewayClass(controller, parameters string) string {
	return httpRoute("") + manifest("gateway.networking.k8s.io/v1/GatewayClass", "old", "controllerName: "+controller+", "+parameters)
}

func annotate(manifests, place, annotation string) string {
	return strings.NewReplacer(place, annotation, "APP", "", "GATEWAY", "", "CLASS", "").Replace(manifests)
}

const (
	withLogin = nginx + "auth-url: 'http://auth.test/'"
	withList  = nginx + "allowlist-source-range: 10.1.0.0/16"
	withDeny  = nginx + "denylist-source-range: 10.1.0.0/16"
	onRoute   = "kind: HTTPRoute, name: app"
	onGateway = "kind: Gateway, name: main"
	envoyList = "authorization: {rules: [{action: Allow, principal: {clientCIDRs: [10.1.0.0/16]}}]}"
)

func middlewares() string {
	const kind = "traefik.io/v1alpha1/Middleware"
	return manifest(kind, "sso", "forwardAuth: {address: 'http://ann:hunter2@sso/'}") + manifest(kind, "zip", "compress: {}") +
		manifest(kind, "lan", "ipAllowList: {sourceRange: [10.1.0.0/16]}") +
		manifest(kind, "chain", "chain: {middlewares: [{name: chain}, {name: lan}]}")
}

func TestOpenUntilReplaced(t *testing.T) {
	const parameters = "parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: p, namespace: default}"
	envoyProxy := func(service string) string {
		return gatewayClass("envoy", parameters) +
			manifest("gateway.envoyproxy.io/v1alpha1/EnvoyProxy", "p", "provider: {kubernetes: {envoyService: {"+service+"}}}")
	}
	envoyPods := func(namespace string) string {
		return gatewayClass("envoy", "") + manifest("networking.k8s.io/v1/NetworkPolicy", "p, namespace: "+namespace,
			"podSelector: {matchLabels: {app.kubernetes.io/component: proxy}}, ingress: [{from: [{ipBlock: {cidr: 10.1.0.0/16}}]}]")
	}
	traefik := func(annotations string) string {
		return middlewares() + ingress("app", "traefik", "/", annotations+"APP")
	}
	for _, tt := range []struct{ name, manifests, want, place, replacement string }{
		{"policy of a route", envoy("SecurityPolicy", onRoute, "oidc: {}"), "authentication by SecurityPolicy default/p", "APP", withLogin},
		{"policy of a Gateway", envoy("SecurityPolicy", onGateway, envoyList), "range: 10.1.0.0/16", "GATEWAY", withList},
		{"policy of a listener", envoy("SecurityPolicy", onGateway+", sectionName: web", "basicAuth: {}"), "authentication", "GATEWAY",
			"web.listener.wherry.dev/auth-url: 'http://auth.test/'"},
		{"policy of an unknown kind", httpRoute("") + manifest("x.test/v1/GatePolicy", "p",
			"targetRef: {group: gateway.networking.k8s.io, "+onRoute+"}, jwt: {}"), "authentication", "APP", withLogin},
		{"ranges of a class", envoyProxy("loadBalancerSourceRanges: [10.1.0.0/16]"), "an allow list by EnvoyProxy", "GATEWAY",
			"service.beta.kubernetes.io/load-balancer-source-ranges: 10.1.0.0/16"},
		{"class in a tailnet", envoyProxy("loadBalancerClass: tailscale"), "a private address", "APP", withList},
		{"Istio for a host", istio("targetRef: {" + onGateway + "}, action: CUSTOM, rules: [{to: [{operation: {hosts: ['*.test']}}]}]"),
			"authentication", "APP", withLogin},
		{"Istio at the backend", istio("selector: {matchLabels: {app: app}}, action: DENY, " +
			"rules: [{from: [{source: {notRemoteIpBlocks: [10.1.0.0/16]}}]}]"), "an allow list", "APP", withList},
		{"Cilium's ingress", gatewayClass("io.cilium/gateway-controller", "") +
			manifest("networking.k8s.io/v1/NetworkPolicy", "p, namespace: other", "podSelector: {}") +
			manifest("cilium.io/v2/CiliumClusterwideNetworkPolicy", "p", `ingress: [{fromCIDR: [10.1.0.0/16]}],
				endpointSelector: {matchExpressions: [{key: 'reserved:ingress', operator: Exists}]}`), "an allow list", "APP", withList},
		{"filter", middlewares() + httpRoute("filters: [{type: ExtensionRef, extensionRef: {kind: Middleware, name: sso}}]"),
			"auth-url: http://ann:xxxxx@sso.NAMESPACE.svc/ and wherry.dev/auth-forward", "APP", withLogin},
		{"chain", traefik(traefikRouter + "middlewares: default-chain@kubernetescrd, "), "by Middleware default/lan", "APP", withList},
		{"unread middleware", traefik(traefikRouter + "middlewares: x@file, "), "was not read", "APP", withLogin},
		{"private entry point", traefik(traefikRouter + "entrypoints: vpn, "), "a private address", "APP", withList},
		{"entry point by flag", traefik("") + workload("image: rancher/mirrored-library-traefik:3, "+
			"args: [--entryPoints.web.http.middlewares=default-sso@kubernetescrd]", ""), "authentication", "APP", withLogin},
		{"entry point by file", traefik("") + workload("image: traefik", "volumes: [{name: v, configMap: {name: config}}]") +
			manifest("v1/ConfigMap", "config", "traefik.yml: 'entryPoints: {web: {http: {middlewares: [default-lan@kubernetescrd]}}}'"),
			"an allow list", "APP", withList},
		{"IngressRoute", traefik("") + manifest("traefik.io/v1alpha1/IngressRoute", "app",
			"routes: [{match: 'Host(`a.test`)', middlewares: [{name: sso}]}]"), "write an Ingress", "APP", withLogin},
		{"global login", nginxWith("global-auth-url: 'http://sso/'", ""), "auth-url: http://sso.NAMESPACE.svc/", "APP", withLogin},
		{"global allow list", nginxWith("whitelist-source-range: 10.1.0.0/16", ""), "range: 10.1.0.0/16", "APP", withList},
		{"global deny list", nginxWith("block-cidrs: 10.1.0.0/16", ""), "a deny list", "APP", withDeny},
		{"snippet", nginxWith("", nginx+"server-snippet: 'allow 10.1.0.0/16; deny all;', "), "range: 10.1.0.0/16", "APP", withList},
		{"HAProxy", ingress("app", "haproxy", "/", "haproxy.org/auth-type: basic-auth, APP"), "authentication", "APP", withLogin},
		{"controller's Service", nginxWith("", "") + manifest("v1/Service", "proxy",
			"type: LoadBalancer, selector: {app: proxy}, loadBalancerSourceRanges: [10.1.0.0/16]"), "by Service", "APP", withList},
		{"controller's NetworkPolicy", nginxWith("", "") + manifest("networking.k8s.io/v1/NetworkPolicy", "p",
			"podSelector: {matchLabels: {app: proxy}}, ingress: [{from: [{ipBlock: {cidr: 10.1.0.0/16}}]}]"), "by Netw", "APP", withList},
		{"NetworkPolicy in Envoy's namespace", envoyPods("envoy-gateway-system"), "by Netw", "APP", withList},
		{"NetworkPolicy beside Envoy's controller", envoyPods("edge") +
			strings.Replace(workload("image: envoyproxy/gateway:v1", ""), "name: proxy", "name: proxy, namespace: edge", 1),
			"by Netw", "APP", withList},
		{"two classes", ingress("app", "internal", "/", "") + ingress("blog", "external", "/blog", "") +
			manifest("networking.k8s.io/v1/IngressClass", "internal, annotations: {CLASS}", "controller: k8s.io/internal"),
			"share an address", "CLASS", "lbipam.cilium.io/ips: 10.1.0.9"},
		{"narrower path", ingress("app", "nginx", "/admin", withLogin+", APP") + ingress("all", "nginx", "/", ""), "/admin.php",
			"APP", nginx + "use-regex: 'true'"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := lines(t, Open, annotate(tt.manifests, tt.place, ""))
			if len(got) != 1 || !strings.Contains(got[0], "default/app (a.test): ") || !strings.Contains(got[0], tt.want) {
				t.Errorf("got %q, want one line for the route with %q", got, tt.want)
			}
			if got := lines(t, Open, annotate(tt.manifests, tt.place, tt.replacement)); len(got) > 0 {
				t.Errorf("with %s: got %q, want nothing", tt.replacement, got)
			}
		})
	}
}

func TestOtherProtectionsCountBesideAFilterOrAList(t *testing.T) {
	plugin := func(config string) string {
		return manifest("traefik.io/v1alpha1/Middleware", "p", "plugin: {"+config+"}") +
			ingress("app", "traefik", "/", traefikRouter+"middlewares: default-p@kubernetescrd")
	}
	extAuth := func(server string) string {
		return envoy("SecurityPolicy", onRoute, "extAuth: {http: {backendRefs: [{name: "+server+"}]}, headersToExtAuth: [x-crowdsec]}")
	}
	for _, tt := range []struct {
		name, manifests string
		open            bool
	}{
		{"a login that exempts robots.txt", plugin("traefikoidc: {excludedURLs: [/robots.txt]}"), true},
		{"an unknown plug-in that does so", plugin("gate: {except: [/robots.txt]}"), true},
		{"CrowdSec under any name", plugin("gate: {crowdsecMode: live}"), false},
		{"a login that gets a filter's header", extAuth("authelia"), true},
		{"a filter as the server", extAuth("bouncer"), false},
		{"a script beside a firewall", envoy("EnvoyExtensionPolicy", onRoute, "wasm: [{name: coraza}], lua: [{inline: robots}]"), true},
		{"a module beside a firewall", envoy("EnvoyExtensionPolicy", onRoute, "wasm: [{name: coraza}, {name: gate}]"), true},
		{"only a firewall", envoy("EnvoyExtensionPolicy", onRoute, "wasm: [{name: coraza}]"), false},
		{"a header beside a deny list", envoy("SecurityPolicy", onRoute, `authorization: {rules: [
			{action: Deny, principal: {clientCIDRs: [10.1.0.0/16]}}, {action: Allow, principal: {headers: [{name: key}]}}]}`), true},
	} {
		if got := lines(t, Open, annotate(tt.manifests, "APP", withDeny)); (len(got) > 0) != tt.open {
			t.Errorf("%s: got %q, want the route to be open: %v", tt.name, got, tt.open)
		}
	}
}

func TestFindings(t *testing.T) {
	const claim = "resources: {requests: {storage: 1Gi}}, accessModes: "
	isolated := func(openPort string) string {
		return nginxWith("", "") + manifest("networking.k8s.io/v1/NetworkPolicy", "p",
			"podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.1.0.0/16}}]}, {ports: [{port: "+openPort+"}]}]")
	}
	sysctl := workload("image: a", "securityContext: {sysctls: [{name: net.ipv4.ip_forward, value: '1'}]}")
	expectFindings(t, []findingCase{
		{"list for a login", annotate(envoy("SecurityPolicy", onRoute, "oidc: {}"), "APP", withList), Open, "authentication"},
		{"wider list", annotate(envoy("SecurityPolicy", onRoute, envoyList), "APP", nginx+"allowlist-source-range: 10.0.0.0/8"),
			Open, "list"},
		{"client certificates", envoy("ClientTrafficPolicy", onGateway, "tls: {clientValidation: {}}"), Open, "spec.tls.frontend"},
		{"route from a chart", envoy("SecurityPolicy", "kind: HTTPRoute, name: other", "oidc: {}"), Open, "were not found"},
		{"list behind a tunnel", nginxWith("use-forwarded-headers: 'true'", withList+", "), Open, "ingress-trusted-proxies"},
		{"shadowed", ingress("a", "nginx", "/", "") + ingress("b", "nginx", "/", withLogin), Open, "Ingress default/b: is protected, but"},
		{"Cilium's policy", manifest("cilium.io/v2/CiliumNetworkPolicy", "p", ""), Open, "write a NetworkPolicy"},
		{"beside a public entry point", ingress("a", "traefik", "/a", traefikRouter+"entrypoints: websecure") +
			ingress("b", "traefik", "/b", traefikRouter+"entrypoints: public"), Open, "default/a (a.test): has a private address"},
		{"open port for metrics", isolated("9000"), Open, "10.1.0.0/16"},
		{"rules add up", isolated("443"), Open, ""},
		{"CORS", envoy("SecurityPolicy", onRoute, "cors: {}"), Open, ""},
		{"harmless middleware", middlewares() + ingress("a", "traefik", "/", traefikRouter+"middlewares: default-zip@kubernetescrd"),
			Open, ""},
		{"exempt from the global login", nginxWith("global-auth-url: 'http://sso/'", nginx+"enable-global-auth: 'false', "), Open, ""},
		{"supported login", nginxWith("", withLogin+", "), Open, ""},
		{"unread Secret", nginxWith("", nginx+"auth-type: basic, "+nginx+"auth-secret: s, "), CannotRun, ""},
		{"closed by the compiler", nginxWith("", nginx+"limit-rps: '5', "), CannotRun, "answer 503"},
		{"refused field", workload("image: a", "volumes: [{name: v, emptyDir: {medium: Tape}}]"), CannotRun, "unknown medium"},
		{"invalid", workload("image: a, ports: [{containerPort: 70000}]", ""), CannotRun, "containerPort"},
		{"old route", manifest("gateway.networking.k8s.io/v1alpha2/TCPRoute", "a", ""), CannotRun, "to gateway.networking.k8s.io/v1"},
		{"old Ingress", manifest("extensions/v1beta1/Ingress", "a", ""), CannotRun, "no such kind"},
		{"BGP", manifest("metallb.io/v1beta2/BGPPeer", "a", ""), CannotRun, "no BGP"},
		{"shared claim", manifest("v1/PersistentVolumeClaim", "a", claim+"[ReadWriteMany]"), CannotRun, "ReadWriteMany"},
		{"metrics-server", workload("image: rancher/mirrored-metrics-server:v1", ""), BuiltIn, "leave it out"},
		{"similar image", workload("image: traefik/whoami", ""), BuiltIn, ""},
		{"ignored field", workload("image: a", "securityContext: {seLinuxOptions: {type: a}}"), Ignored, "SELinux"},
		{"ignored annotation", nginxWith("", nginx+"proxy-buffering: 'off', "), Ignored, "proxy-buffering"},
		{"sysctl", sysctl, NeedsSetting, "allowed-unsafe-sysctls"},
		{"allowed sysctl", sysctl + manifest("v1/ConfigMap", "wherry, namespace: kube-system", "allowed-unsafe-sysctls: net.*"),
			NeedsSetting, ""},
		{"address", manifest("v1/Service", "a", "type: LoadBalancer, loadBalancerIP: 10.1.0.9"), NeedsSetting, "load-balancer-addresses"},
		{"class", manifest("v1/PersistentVolumeClaim", "a", claim+"[ReadWriteOnce], storageClassName: ceph"), NeedsSetting, "ceph"},
		{"tailnet", ingress("a", "tailscale", "/", ""), NeedsSetting, "keep that class"},
		{"chart", manifest("helm.toolkit.fluxcd.io/v2/HelmRelease", "a", ""), NotChecked, "not rendered"},
		{"variable", ingress("a", "wherry", "'/${PATH}'", ""), NotChecked, "has variables"},
		{"list for an unread middleware", ingress("a", "traefik", "/", traefikRouter+"middlewares: x@file, "+withList),
			NotChecked, "x@file"},
		{"unread controller", ingress("a", "nginx", "/", ""), NotChecked, "the controller nginx"},
	})
}

func TestAllowListCountsBesideAnOpenLocation(t *testing.T) {
	const snippet = "location /hook { allow 0.0.0.0/0; } location /admin { allow 10.1.0.0/16; deny all; }"
	manifests := annotate(nginxWith("", nginx+"server-snippet: '"+snippet+"', "), "APP", "")
	if got := lines(t, Open, manifests); len(got) == 0 {
		t.Error("the Ingress is not listed as open")
	}
}
