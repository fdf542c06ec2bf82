package health_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cli/definitions"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// installGatewayAPI creates the definitions that the scenarios need.
func installGatewayAPI(c *testCluster) {
	for _, d := range must(definitions.Standard()) {
		if slices.Contains([]string{gateways.Classes, gateways.Gateways, gateways.HTTPRoutes, gateways.BackendTLSPolicies}, d.GetName()) {
			c.apply(string(must(d.MarshalJSON())))
		}
	}
}

// applyGatewayAPI is apply for Gateways and routes in the namespace default.
func (c *testCluster) applyGatewayAPI(manifests ...string) {
	c.Helper()
	for _, manifest := range manifests {
		var obj unstructured.Unstructured
		check(yaml.Unmarshal([]byte(strings.ReplaceAll(manifest, "\t", " ")), &obj.Object))
		obj.SetAPIVersion(gatewayv1.GroupVersion.String())
		target := api.Target{
			Group:     gatewayv1.GroupName,
			Version:   "v1",
			Resource:  strings.Replace(strings.ToLower(obj.GetKind())+"s", "policys", "policies", 1),
			Namespace: "default",
			Name:      obj.GetName(),
		}
		options := api.WriteOptions{FieldManager: "tool"}
		_, err := c.api.Patch(c.Context(), testcluster.Admin, target, types.ApplyPatchType, must(json.Marshal(obj.Object)), options)
		if err != nil {
			c.Fatalf("apply %s: %v", manifest, err)
		}
		pass(time.Second)
	}
}

func gatewayManifest(name, spec string) string {
	return fmt.Sprintf(`{kind: Gateway, metadata: {name: %s}, spec: {gatewayClassName: wherry, %s}}`, name, spec)
}

func gatewayScenarios() []scenario {
	const (
		plain  = "listeners: [{name: http, protocol: HTTP, port: 80}]"
		secure = "listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: tls}]}}]"
		route  = `{kind: HTTPRoute, metadata: {name: web}, spec: {parentRefs: [{name: home}], hostnames: [shop.example.com],
			rules: [{backendRefs: [{name: web, port: 8080}]}]}}`
	)
	withRoute := func(c *testCluster) {
		installGatewayAPI(c)
		c.applyGatewayAPI(gatewayManifest("home", plain), route)
	}
	withCertificate := func(c *testCluster) {
		installGatewayAPI(c)
		c.apply(tlsSecret(60))
		c.applyGatewayAPI(gatewayManifest("home", secure), route)
	}
	changing := func(manifests ...string) func(*testCluster) {
		return func(c *testCluster) { c.applyGatewayAPI(manifests...) }
	}
	return []scenario{
		{
			name:    "a Gateway has the class of a controller that is not there",
			want:    "gateway default/home: InvalidGateway",
			says:    "GatewayClass envoy does not exist",
			affects: "httproute default/web",
			prepare: installGatewayAPI,
			cause:   changing(strings.Replace(gatewayManifest("home", plain), "wherry", "envoy", 1), route),
		},
		{
			name:    "a second Gateway has no pool",
			want:    "gateway default/second: NoAddress",
			prepare: withRoute,
			affects: "httproute default/web",
			cause:   changing(gatewayManifest("second", plain), strings.Replace(route, "name: home", "name: second", 1)),
			blanks:  []string{"FIRST-LAST", "192.0.2.100-192.0.2.109"},
		},
		{
			name:    "the Service of a route has a mistake in its name",
			want:    "httproute default/web: InvalidRoute",
			says:    "wbe",
			prepare: withRoute,
			cause:   changing(strings.Replace(route, "name: web, port", "name: wbe, port", 1)),
			edit:    "s/name: wbe/name: web/",
		},
		{
			name:    "the ingress is turned off under a Gateway",
			want:    "gateway default/home: InvalidGateway",
			says:    "the ingress is off",
			prepare: withRoute,
			cause:   applying(settings(`ingress: "false"`)),
		},
		{
			name: "the address of a Gateway is outside the pool",
			want: "gateway default/home: NoAddress",
			says: "192.0.2.200",
			prepare: func(c *testCluster) {
				c.apply(settings("load-balancer-addresses: 192.0.2.100-192.0.2.109"))
				installGatewayAPI(c)
			},
			cause: changing(gatewayManifest("home", "addresses: [{value: 192.0.2.200}], "+plain)),
			edit:  "s/192.0.2.200/192.0.2.100/",
		},
		{
			name:    "a Gateway has a fixed address, and there is no pool",
			want:    "gateway default/home: NoAddress",
			says:    "192.0.2.200",
			prepare: installGatewayAPI,
			cause:   changing(gatewayManifest("home", "addresses: [{value: 192.0.2.200}], "+plain)),
			blanks:  []string{"FIRST-LAST", "192.0.2.200-192.0.2.209"},
		},
		{
			name:    "a Gateway has the ports that an Ingress needs",
			want:    "service wherry-ingress/ingressd: NoAddress",
			affects: "ingress default/old",
			prepare: withRoute,
			cause:   applying(ingress("name: old", "web", "")),
			blanks:  []string{"FIRST-LAST", "192.0.2.100-192.0.2.109"},
		},
		{
			name: "two IngressClasses have one address",
			want: "ingressclass inside: AddressShared",
			prepare: func(c *testCluster) {
				c.apply(settings("load-balancer-addresses: 192.0.2.100-192.0.2.109"))
				withRoute(c)
				c.apply(ingress("name: old", "web", ""))
			},
			cause:  applying(`{kind: IngressClass, metadata: {name: inside}, spec: {controller: wherry.dev/ingress}}`),
			blanks: []string{"ADDRESS", "192.0.2.109"},
		},
		{
			name: "the setting ingress-gateway has a mistake",
			want: "ingress default/old: InvalidIngress",
			says: "default/hmoe",
			prepare: func(c *testCluster) {
				c.apply(settings("ingress-gateway: default/home"))
				withRoute(c)
				c.apply(ingress("name: old", "web", ""))
			},
			cause:     applying(settings("ingress-gateway: default/hmoe")),
			backdated: true,
			blanks:    []string{"NAMESPACE/NAME", "default/home"},
		},
		{
			name:    "the CA of a route's backend is missing",
			want:    "backendtlspolicy default/web: InvalidRoute",
			affects: "httproute default/web",
			prepare: func(c *testCluster) {
				withRoute(c)
				certificate, _ := keyPair(60)
				c.apply(fmt.Sprintf(`{kind: ConfigMap, metadata: {name: web-ca}, data: {ca.crt: %q}}`, certificate))
			},
			cause: changing(`{kind: BackendTLSPolicy, metadata: {name: web}, spec: {targetRefs: [{group: "", kind: Service, name: web}],
				validation: {hostname: shop.example.com, caCertificateRefs: [{group: "", kind: ConfigMap, name: wbe-ca}]}}}`),
			edit: "s/wbe-ca/web-ca/",
		},
		{
			name:    "the Secret of a listener has a mistake in its name",
			want:    "gateway default/home: InvalidGateway",
			affects: "httproute default/web",
			prepare: withCertificate,
			cause:   changing(gatewayManifest("home", strings.Replace(secure, "name: tls", "name: tsl", 1))),
			edit:    "s/name: tsl/name: tls/",
		},
		{
			name:    "the workload of a route is stopped",
			want:    "deployment default/web: ScaledToZero",
			affects: "httproute default/web",
			prepare: withRoute,
			cause:   applying(strings.Replace(deployment("web", "image: good", ""), "spec: {", "spec: {replicas: 0, ", 1)),
		},
		{
			name:    "the Gateway that serves the Ingresses loses its address",
			want:    "gateway default/home: NoAddress",
			affects: "ingress default/web",
			prepare: func(c *testCluster) {
				c.apply(settings("load-balancer-addresses: 192.0.2.100-192.0.2.109, ingress-gateway: default/home"))
				withRoute(c)
				c.apply(ingress("name: web", "web", ""))
			},
			cause: changing(gatewayManifest("home", "addresses: [{value: 192.0.2.200}], "+plain)),
			edit:  "s/192.0.2.200/192.0.2.100/",
		},
		{
			name:    "the certificate of a route is not issued",
			want:    "httproute default/web: CertificateMissing",
			says:    "shop.example.com",
			prepare: installGatewayAPI,
			cause: changing(gatewayManifest("home", strings.Replace(secure, "certificateRefs: [{name: tls}]",
				`options: {wherry.dev/certificates: "true"}`, 1)), route),
			after: storeIssuedCertificate,
		},
		{
			name:      "the certificate of a listener has expired",
			want:      "gateway default/home: CertificateExpired",
			prepare:   withCertificate,
			cause:     func(c *testCluster) { c.apply(tlsSecret(-1)) },
			backdated: true,
			before: func(c *testCluster) {
				certificate, key := keyPair(89)
				c.writeFile("CERT", certificate)
				c.writeFile("KEY", key)
			},
		},
	}
}
