package movecheck

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestEveryUnprotectedRouteIsListed(t *testing.T) {
	redirect := strings.Replace(httpRoute("filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]"),
		"backendRefs: [{name: app, port: 80}], ", "", 1)
	for _, tt := range []struct {
		name, manifests string
		want            []string
	}{
		{"two Ingresses share a line", ingress("a", "nginx", "/a", "") + ingress("b", "other", "/b", ""),
			[]string{"Ingress default/a (a.test), Ingress default/b (a.test)"}},
		{"a deny list admits the rest", ingress("a", "nginx", "/", withDeny), []string{"Ingress default/a (a.test)"}},
		{"an allow list", ingress("a", "nginx", "/", withList), nil},
		{"an HTTPRoute", annotate(httpRoute(""), "APP", ""), []string{"HTTPRoute default/app (a.test)"}},
		{"its Gateway authenticates", annotate(httpRoute(""), "GATEWAY", withLogin), nil},
		{"a redirect leads to no application", annotate(redirect, "APP", ""), nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, line := range lines(t, Public, tt.manifests) {
				subjects, _, _ := strings.Cut(line, ": ")
				got = append(got, subjects)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("the public routes differ (-want +got):\n%s", diff)
			}
		})
	}
}

// A proxy that forwards only TCP leaves X-Forwarded-For to its clients, so trusting it lets them choose their address.
func TestTunnelThatForwardsOnlyTCP(t *testing.T) {
	trusted := manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-trusted-proxies: 10.244.0.0/16")
	route := ingress("a", "wherry", "/", withList) + trusted
	const want = "any client can pose as any address"
	expectFindings(t, []findingCase{
		{"nginx", nginxWith("use-proxy-protocol: 'true'", withList+", ") + trusted, NotChecked, want},
		{"Traefik", workload("image: traefik, args: [--entryPoints.web.proxyProtocol.trustedIPs=10.0.0.0/8]", "") + route,
			NotChecked, want},
		{"HAProxy", workload("image: haproxytech/kubernetes-ingress, args: [--configmap=default/c]", "") + route +
			manifest("v1/ConfigMap", "c", "proxy-protocol: 10.0.0.0/8"), NotChecked, want},
		{"Envoy", envoy("ClientTrafficPolicy", onGateway, "enableProxyProtocol: true") + trusted, NotChecked, want},
		{"Envoy's newer field", envoy("ClientTrafficPolicy", onGateway, "proxyProtocol: {}") + trusted, NotChecked, want},
		{"frp", workload("image: fatedier/frpc", "") + route, NotChecked, want},
		{"a tunnel for HTTP", workload("image: cloudflare/cloudflared", "") + route, NotChecked, ""},
		{"turned off", nginxWith("use-proxy-protocol: 'false'", "") +
			manifest("v1/Service", "proxy", "type: LoadBalancer, selector: {app: proxy}, ports: [{port: 80}]"), NotChecked, ""},
	})
}

func TestProtectionsThatATunnelGetsPast(t *testing.T) {
	const privateNetworks = nginx + "allowlist-source-range: '10.0.0.0/8,192.168.0.0/16'"
	const ranges = "service.beta.kubernetes.io/load-balancer-source-ranges: 192.168.1.0/24"
	class := ingressClass("edge", "traefik.io/ingress-controller", "metallb.io/loadBalancerIPs: 192.168.1.9, "+ranges)
	trusted := manifest("v1/ConfigMap", "wherry, namespace: kube-system", "ingress-trusted-proxies: 10.244.0.0/16")
	entryPoints := func(annotation string) string {
		return class + ingress("a", "edge", "/a/", traefikRouter+"entrypoints: internal, "+annotation) +
			ingress("b", "edge", "/b/", traefikRouter+"entrypoints: external")
	}
	const want = "default/a (a.test): would admit the visitors of any tunnel"
	expectFindings(t, []findingCase{
		{"source ranges for an entry point", entryPoints(""), Open, "default/a (a.test): has a private address"},
		{"an allow list for an entry point", entryPoints(withList), Open, ""},
		{"only source ranges", class + ingress("a", "edge", "/", "") + trusted, Public, want},
		{"source ranges and an allow list", class + ingress("a", "edge", "/", withList), Public, ""},
		{"source ranges and authentication", class + ingress("a", "edge", "/", withLogin), Public, ""},
		{"an allow list with the pods", ingress("a", "nginx", "/", privateNetworks), Public, want},
		{"the pods are trusted proxies", ingress("a", "nginx", "/", privateNetworks) + trusted, Public, ""},
	})
}

func TestAllowListThatAdmitsAllOfIPv6(t *testing.T) {
	const halfOpen = nginx + "allowlist-source-range: '192.168.1.0/24,::/0'"
	const want = "default/a (a.test): would admit every IPv6 client"
	onEntryPoint := ingress("a", "traefik", "/a/", traefikRouter+"entrypoints: internal, "+halfOpen) +
		ingress("b", "traefik", "/b/", traefikRouter+"entrypoints: external")
	expectFindings(t, []findingCase{
		{"its route is public", ingress("a", "nginx", "/", halfOpen), Public, want},
		{"its class has a narrower list", ingressClass("edge", "k8s.io/ingress-nginx", withList) + ingress("a", "edge", "/", halfOpen),
			Public, ""},
		{"it replaces no private address", onEntryPoint, Open, "default/a (a.test): has a private address"},
	})
}

// On its second pass through the ingress, the request to the server loses X-Forwarded-Host and the client's address.
func TestAuthServerBehindTheIngress(t *testing.T) {
	portal := strings.Replace(ingress("portal", "wherry", "/", ""), "a.test", "auth.example.com", 1)
	asking := func(url string) string { return portal + ingress("a", "wherry", "/", nginx+"auth-url: '"+url+"'") }
	const server = "https://auth.example.com/api/authz/forward-auth"
	const want = "default/a (a.test): its auth-url leads through the ingress"
	expectFindings(t, []findingCase{
		{"the host of a route", asking(server), NotChecked, want},
		{"a port and capitals", asking("https://Auth.example.com:443"), NotChecked, want},
		{"the request's host", asking("https://$host/oauth2/auth"), NotChecked, want},
		{"on the class", portal + ingress("a", "own", "/", "") + ingressClass("own", "wherry.dev/ingress", nginx+"auth-url: '"+server+"'"),
			NotChecked, want},
		{"a Service", asking("http://authelia.auth.svc/api/authz/forward-auth"), NotChecked, ""},
		{"a server elsewhere", asking("https://nas.example.com/?rd=https://auth.example.com/"), NotChecked, ""},
	})
}

// A bouncer is asked like an authentication server, but admits anybody who behaves.
func TestFilterServerIsNoAuthentication(t *testing.T) {
	const bouncer = "'http://traefik-bouncer.crowdsec.svc:8080/api/v1/forwardAuth'"
	const anubis = "'http://bots.web.svc/.within.website/x/cmd/anubis/api/check'"
	both := func(annotation string) string {
		return manifest("traefik.io/v1alpha1/Middleware", "bans", "forwardAuth: {address: "+bouncer+"}") +
			manifest("traefik.io/v1alpha1/Middleware", "users", "basicAuth: {secret: users}") +
			ingress("a", "traefik", "/", traefikRouter+"middlewares: 'default-bans@kubernetescrd,default-users@kubernetescrd', "+annotation)
	}
	byFilter := annotate(httpRoute("filters: [{type: ExternalAuth, externalAuth: {backendRef: {name: bouncer, port: 80}}}]"), "APP", "")
	expectFindings(t, []findingCase{
		{"it replaces no password", both(nginx + "auth-url: " + bouncer), Open, "has authentication by Middleware default/users"},
		{"its middleware is a filter", both(""), Ignored, "Middleware default/bans: is a rate limit or a filter"},
		{"so is a global server", nginxWith("global-auth-url: "+anubis, ""), Ignored, "global-auth-url"},
		{"its route is public", ingress("a", "nginx", "/", nginx+"auth-url: "+anubis), Public, "Ingress default/a"},
		{"also with ExternalAuth", byFilter, Public, "HTTPRoute default/app"},
		{"a name in the query", ingress("a", "nginx", "/", nginx+"auth-url: 'http://sso.auth/?rd=crowdsec'"), Public, ""},
	})
}

func TestConditionsOfIstioAndCilium(t *testing.T) {
	const fromLAN = "{from: [{source: {remoteIpBlocks: [10.1.0.0/16]}}]}"
	withHosts := func(hosts, rules string) string {
		return strings.Replace(istio("rules: ["+rules+"]"), "hostnames: [a.test]", "hostnames: ["+hosts+"]", 1)
	}
	istioRoute := func(rule string) string {
		return manifest("networking.istio.io/v1/VirtualService", "a",
			"hosts: [a.test], http: [{"+rule+"}, {route: [{destination: {host: app}}]}]")
	}
	outside := func(networks string) string { return "{from: [{source: {notRemoteIpBlocks: [" + networks + "]}}]}" }
	cilium := func(toPorts string) string {
		return nginxWith("", "") + manifest("cilium.io/v2/CiliumNetworkPolicy", "p",
			"endpointSelector: {}, ingress: [{fromCIDR: [10.1.0.0/16]}, {fromEntities: [world], toPorts: [{"+toPorts+"}]}]") +
			manifest("networking.k8s.io/v1/NetworkPolicy", "p", "podSelector: {matchLabels: {app: other}}")
	}
	expectFindings(t, []findingCase{
		{"a closed path", istioRoute("match: [{uri: {prefix: /admin}}], directResponse: {status: 403}"), Open, "a restriction"},
		{"a secret header", istioRoute("match: [{headers: {key: {exact: a}}}]"), Open, "a restriction"},
		{"one host is public", withHosts("a.test, b.test", "{to: [{operation: {hosts: [a.test]}}]}, "+fromLAN), Open, "an allow list"},
		{"one host of a wildcard is public", withHosts("'*.test'", "{to: [{operation: {hosts: [a.test]}}]}"), Open, "a restriction"},
		{"both hosts are public, so no route has the policy",
			withHosts("a.test, b.test", "{to: [{operation: {hosts: ['*.test']}}]}, "+fromLAN), Open, "routes or pods that were not found"},
		{"a network and a principal", annotate(istio("rules: [{from: [{source: {ipBlocks: [10.1.0.0/16], principals: [x]}}]}]"),
			"APP", withList), Open, "a restriction"},
		{"a start page", istioRoute("match: [{uri: {exact: /}}], redirect: {uri: /home}"), Open, ""},
		{"two lists that must both hold", annotate(istio("action: DENY, rules: ["+outside("10.1.0.0/16, 10.2.0.0/16")+", "+
			outside("10.1.0.0/16")+"]"), "APP", nginx+"allowlist-source-range: '10.1.0.0/16,10.2.0.0/16'"), Open, "range: 10.1.0.0/16"},
		{"a list with a condition", annotate(istio("rules: [{from: [{source: {ipBlocks: [10.1.0.0/16]}}], when: [{key: k}]}]"),
			"APP", withList), Open, "a restriction"},
		{"the world gets one path", cilium("ports: [{port: '443'}], rules: {http: [{path: /hook}]}"),
			Open, "allowlist-source-range: 10.1.0.0/16"},
		{"the world gets the port", cilium("ports: [{port: '443'}]"), Open, ""},
	})
}
