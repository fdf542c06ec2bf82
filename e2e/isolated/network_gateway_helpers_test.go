package isolated

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/internal/testbed"
)

func newGatewayBed(t *testing.T, name string) fixture.GatewayBed {
	b := fixture.GatewayBed{IngressBed: newIngressBed(t, name)}
	b.Wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p",
		`{"data": {"load-balancer-addresses": "`+fixture.GatewayPool+`"}}`)
	b.Wherry("", "ingress", "install-gateway-api", "--timeout=10m")
	return b
}

// trustIngressCA waits until the ingress CA exists, and makes the clients trust it.
func trustIngressCA(b fixture.GatewayBed) {
	b.Helper()
	if ca := b.Soon(testbed.Client, "", "wherry", "ingress", "ca"); !b.Roots.AppendCertsFromPEM([]byte(ca)) {
		b.Fatalf("wherry ingress ca prints %q", ca)
	}
}
