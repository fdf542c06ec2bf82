package problems

import (
	"testing"
	"time"
)

// eve runs the authentication server of shop's Ingress, and closes it by a policy that she rewrites every ten seconds.
func TestRenewedPolicySilencesNoProblemOfOthers(t *testing.T) {
	const cluster = `
		home: {kind: Namespace, metadata: {name: wherry-ingress}}, eve: {kind: Namespace, metadata: {name: eve}},
		proxy: {kind: Pod, metadata: {name: proxy, namespace: wherry-ingress, labels: {app.kubernetes.io/name: ingressd}},
			spec: {nodeName: n1}, status: {phase: Running, podIP: 10.244.0.9, conditions: [{type: Ready, status: "True"}]}},
		ingress: {metadata: {annotations: {nginx.ingress.kubernetes.io/auth-url: "http://auth.eve.svc.cluster.local/"}}},
		auth: {kind: Service, metadata: {name: auth, namespace: eve, annotations: {wherry.dev/share-auth-with: shop}},
			spec: {clusterIP: 10.96.0.7, selector: {app: auth}, ports: [{port: 80, protocol: TCP}]}},
		authSlice: {kind: EndpointSlice, metadata: {name: auth, namespace: eve, labels: {kubernetes.io/service-name: auth}},
			addressType: IPv4, ports: [{name: "", port: 80, protocol: TCP}], endpoints: [{addresses: [10.244.0.7]}]},
		authPod: {kind: Pod, metadata: {name: auth, namespace: eve, labels: {app: auth}},
			spec: {nodeName: n1}, status: {phase: Running, podIP: 10.244.0.7, conditions: [{type: Ready, status: "True"}]}}`
	for _, renewed := range []bool{false, true} {
		var r *Report
		for i := range 31 {
			now := noon.Add(time.Duration(i) * patience)
			written := noon
			if renewed {
				written = now.Add(-10 * time.Second)
			}
			snap, observed := brokenCluster(t, patchOf(`{`+cluster+`, closed: {kind: NetworkPolicy, spec: {policyTypes: [Ingress]},
				metadata: {name: p, namespace: eve, managedFields: [{manager: m, operation: Update, time: "`+written.Format(time.RFC3339)+`"}]}}}`))
			observed.Previous = r
			r = Find(snap, observed, now)
		}
		if loud(r, "shop") == "" {
			t.Errorf("renewed=%v: shop's Ingress has been blocked for an hour, and there is no problem", renewed)
		}
	}
}

func TestGuestRouteSilencesNoCertificateOfAListenersHost(t *testing.T) {
	const (
		old     = `creationTimestamp: "2029-12-01T00:00:00Z"`
		cluster = `ingress: null, eve: {kind: Namespace, metadata: {name: eve}},
			owners: {kind: ConfigMap, metadata: {name: wherry-ingress-hosts, namespace: kube-system}, data: {shop.example.com: shop}},
			gwclass: {apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: wherry, ` + old + `},
				spec: {controllerName: wherry.dev/gateway}},
			gateway: {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: home, namespace: shop, ` + old + `},
				spec: {gatewayClassName: wherry, listeners: [{name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}},
					tls: {mode: Terminate, options: {wherry.dev/certificates: "true"}}}]}},
			route: {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute,
				metadata: {name: web, namespace: shop, annotations: {wherry.dev/share-hosts-with: eve}, ` + old + `},
				spec: {parentRefs: [{name: home}], hostnames: [shop.example.com],
					rules: [{matches: [{path: {type: PathPrefix, value: /}}], backendRefs: [{name: web, port: 80}]}]}}`
		guest = `, guest: {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute,
				metadata: {name: a, namespace: eve, annotations: {wherry.dev/silence: "true"}, creationTimestamp: "2029-12-20T00:00:00Z"},
				spec: {parentRefs: [{name: home, namespace: shop}], hostnames: [shop.example.com],
					rules: [{matches: [{path: {type: PathPrefix, value: /longer}}]}]}}`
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
