package suites

import (
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

const twoClasses = `apiVersion: v1
kind: List
items:
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: inside}, spec: {controller: wherry.dev/ingress}}
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: outside}, spec: {controller: wherry.dev/ingress}}
`

// TestGatewayProtectionsAndClasses separates two IngressClasses, and then protects the Gateway of one.
func TestGatewayProtectionsAndClasses(t *testing.T) {
	const allowList = "nginx.ingress.kubernetes.io/allowlist-source-range="
	b := newBedToAttack(t, "classes")
	applyIn(b, "home", twoClasses)
	b.Wherry("", "-n", "home", "create", "ingress", "private", "--class=inside", "--rule="+internalName+"/*=internal:80,tls=internal")
	b.Wherry("", "-n", "home", "create", "ingress", "public", "--class=outside", "--rule="+publicName+"/*=external:80",
		"--annotation=nginx.ingress.kubernetes.io/proxy-buffering=off")
	b.AnswersAt(outerAddress, "https://"+internalName+"/", internalPage)
	b.Says(testbed.Client, "ingressclass outside: AddressShared", "sh", "-c", "wherry status || true")

	b.Wherry("", "annotate", "ingressclass", "inside", "lbipam.cilium.io/ips="+innerAddress)
	b.AnswersAt(innerAddress, "https://"+internalName+"/", internalPage)
	b.AnswersAt(innerAddress, "http://"+publicName+"/", "404")
	b.AnswersAt(outerAddress, "http://"+internalName+"/", "404")
	b.AnswersAt(outerAddress, "https://"+internalName+"/", "ingress.invalid")
	b.Says(testbed.Client, "Ignored  1 object", "wherry", "status")
	b.Says(testbed.Client, "proxy-buffering", "wherry", "-n", "home", "why", "ingress/public")

	// The Gateway names the address that the Ingresses have got automatically.
	b.Wherry("", "ingress", "install-gateway-api")
	applyIn(b, "home", openGateway("external", outerAddress)+routeYAML("blog", "{name: external}", "blog.test", ruleTo("external")))
	b.AnswersAt(outerAddress, "http://blog.test/", publicPage)
	b.Wherry("", "annotate", "ingressclass", "outside", "wherry.dev/gateway=home/external")
	b.AnswersAt(outerAddress, "http://"+publicName+"/", publicPage)
	b.AnswersAt(outerAddress, "http://"+internalName+"/", "404")

	b.Wherry("", "-n", "home", "annotate", "httproute/blog", "ingress/public", allowList+"0.0.0.0/0")
	b.Wherry("", "-n", "home", "annotate", "gateway/external", "http.listener.wherry.dev/allowlist-source-range=192.0.2.0/24")
	b.AnswersAt(outerAddress, "http://blog.test/", "403")
	b.AnswersAt(outerAddress, "http://"+publicName+"/", "403")
	b.AnswersAt(innerAddress, "https://"+internalName+"/", internalPage)
}
