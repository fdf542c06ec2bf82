package problems

import "testing"

func TestGuestRouteSilencesNoCertificateOfAListenersHost(t *testing.T) {
	const (
		old     = `creationTimestamp: "2029-12-01T00:00:00Z"`
		cluster = `ingress: null,
			gwsvc: {kind: Service, metadata: {name: gateway-shop-home-7d939a24d6, namespace: wherry-ingress},
				spec: {type: LoadBalancer, ports: [{port: 443, targetPort: 10300, protocol: TCP}]},
				status: {loadBalancer: {ingress: [{ip: 10.0.0.5}]}}},
			eve: {kind: Namespace, metadata: {name: eve}},
			owners: {kind: ConfigMap, metadata: {name: wherry-ingress-hosts, namespace: kube-system}, data: {shop.example.com: shop}},
			gwclass: {apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: wherry, ` + old + `},
				spec: {controllerName: wherry.dev/gateway}},
			gateway: {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: home, namespace: shop, ` + old + `},
				spec: {gatewayClassName: wherry, listeners: [{name: https, protocol: HTTPS, port: 443,
					allowedRoutes: {namespaces: {from: All}},
					tls: {mode: Terminate, options: {wherry.dev/certificates: "true"}}}]}},
			route: {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute,
				metadata: {name: web, namespace: shop, annotations: {wherry.dev/share-hosts-with: eve}, ` + old + `},
				spec: {parentRefs: [{name: home}], hostnames: [shop.example.com],
					rules: [{matches: [{path: {type: PathPrefix, value: /}}], backendRefs: [{name: web, port: 80}]}]}}`
		guest = `, guest: {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute,
				metadata: {name: a, namespace: eve, annotations: {wherry.dev/silence: "true"},
					creationTimestamp: "2029-12-20T00:00:00Z"},
				spec: {parentRefs: [{name: home, namespace: shop}], hostnames: [shop.example.com],
					rules: [{matches: [{path: {type: PathPrefix, value: /longer}}],
						filters: [{type: RequestRedirect, requestRedirect: {hostname: x.test, statusCode: 302}}]}]}}`
	)
	for _, more := range []string{"", guest} {
		r := findWithOperators(t, patchOf("{"+cluster+more+"}"))
		found := false
		for _, p := range r.Problems(Everything, "") {
			found = found || p.Reason == "CertificateMissing" && !p.Silenced
		}
		if !found {
			t.Errorf("guest=%v: shop.example.com has no certificate, and nobody is told", more != "")
		}
	}
}
