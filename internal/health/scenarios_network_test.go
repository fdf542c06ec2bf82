package health_test

import (
	"fmt"
	"strings"

	"github.com/wherry-project/wherry/internal/routing"
)

// storeIssuedCertificate stores a certificate of shop.example.com as ingressd does.
func storeIssuedCertificate(c *testCluster) {
	certificate, _ := keyPair(89)
	c.apply(fmt.Sprintf(`{kind: Secret, metadata: {name: issued, namespace: %s, labels: {%s: "true"}}, stringData: {value: %q}}`,
		routing.Namespace, routing.CertificateLabel, certificate))
}

func networkScenarios() []scenario {
	const (
		withTLS = "tls: [{hosts: [shop.example.com], secretName: tls}]"
		canary  = `name: next, annotations: {nginx.ingress.kubernetes.io/canary: "true",
			nginx.ingress.kubernetes.io/canary-weight: "20"}`
	)
	withCanary := applying(
		deployment("next", "image: good", ""), service("next", ""), ingress("name: web", "web", ""), ingress(canary, "next", ""),
	)
	expiringIn := func(days int) func(*testCluster) {
		return func(c *testCluster) { c.apply(tlsSecret(days)) }
	}
	withCertificate := func(c *testCluster) { c.apply(tlsSecret(60), ingress("name: web", "web", withTLS)) }
	renew := func(c *testCluster) {
		certificate, key := keyPair(89)
		c.writeFile("CERT", certificate)
		c.writeFile("KEY", key)
	}
	return []scenario{
		{
			name:   "a selector gets a mistake",
			want:   "service default/web: NoEndpoints",
			cause:  applying(strings.Replace(service("web", ""), "app: web", "app: wbe", 1)),
			blanks: []string{"KEY=VALUE", "app=web"},
		},
		{
			name:    "the port of a load balancer is taken",
			want:    "service default/web: NoAddress",
			says:    "belongs to service default/app",
			prepare: applying(deployment("app", "image: good", ""), service("app", "type: LoadBalancer")),
			cause:   applying(service("web", "type: LoadBalancer")),
			edit:    "s/ port: 8080/ port: 8081/",
		},
		{
			name:    "the Service of an Ingress is deleted",
			want:    "ingress default/web: InvalidIngress",
			prepare: applying(service("app", ""), deployment("app", "image: good", ""), ingress("name: web", "app", "")),
			cause:   func(c *testCluster) { c.delete("Service", "app") },
			edit:    "s/name: app/name: web/",
		},
		{
			name: "an Ingress is refused its host while its pods start",
			want: "ingress default/app: InvalidIngress",
			says: "belongs to the namespace blog",
			prepare: applying(`{kind: Namespace, metadata: {name: blog}}`,
				`{kind: Ingress, metadata: {name: first, namespace: blog}, spec: {rules: [{host: shop.example.com}]}}`),
			cause: func(c *testCluster) {
				c.apply(deployment("app", "image: deaf", ""), service("app", ""), ingress("name: app", "app", ""))
			},
			edit:  "s/shop.example.com/store.example.com/",
			after: applying(deployment("app", "image: good", "")),
		},
		{
			name:    "a policy shuts the ingress out",
			want:    "ingress default/web: BlockedByPolicy",
			says:    "NetworkPolicy default/deny",
			prepare: applying(ingress("name: web", "web", "")),
			cause:   applying(`{kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}`),
		},
		{
			name:    "a canary is promoted",
			want:    "ingress default/next: InvalidIngress",
			says:    "it has the main route's backend",
			prepare: withCanary,
			cause:   applying(ingress("name: web", "next", "")),
		},
		{
			name:    "the main Ingress is deleted before its canary is promoted",
			want:    "ingress default/next: InvalidIngress",
			prepare: withCanary,
			cause:   func(c *testCluster) { c.delete("Ingress", "web") },
		},
		{
			name:    "a certificate is not issued",
			want:    "ingress default/web: CertificateMissing",
			prepare: applying(settings(`ingress-certificates: "true"`), ingress("name: web", "web", "")),
			cause:   applying(ingress("name: web", "web", withTLS)),
			after:   storeIssuedCertificate,
		},
		{
			name:      "a certificate expires soon",
			want:      "ingress default/web: CertificateExpiring",
			prepare:   withCertificate,
			cause:     expiringIn(3),
			backdated: true,
			before:    renew,
		},
		{
			name:      "a certificate has expired",
			want:      "ingress default/web: CertificateExpired",
			prepare:   withCertificate,
			cause:     expiringIn(-1),
			backdated: true,
			before:    renew,
		},
	}
}
