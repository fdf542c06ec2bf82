package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// The addresses of a gatewayBed's load balancer.
const (
	gatewayPool     = "10.99.9.1-10.99.9.9"
	internalAddress = "10.99.9.8"
	externalAddress = "10.99.9.9"
)

// gatewayBed is an ingressBed with the definitions of the Gateway API, and with gatewayPool.
type gatewayBed struct{ *ingressBed }

func newGatewayBed(t *testing.T, name string) gatewayBed {
	b := gatewayBed{newIngressBed(t, name)}
	b.wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p", `{"data": {"load-balancer-addresses": "`+gatewayPool+`"}}`)
	b.wherry("", "ingress", "install-gateway-api", "--timeout=10m")
	return b
}

// gatewayStep is a part of a test.
type gatewayStep struct {
	name string
	run  func(gatewayBed)
}

// runSteps runs subtests until one fails, and then logs the state of the cluster.
func (b gatewayBed) runSteps(steps []gatewayStep) {
	for _, step := range steps {
		if b.Run(step.name, func(t *testing.T) { step.run(gatewayBed{b.in(t)}) }) {
			continue
		}
		ctx, cancel := context.WithTimeout(b.Context(), attempt)
		b.Log(b.within(ctx, testbed.Client, "", "sh", "-c", "wherry get pods,services,gateways -A -o wide; wherry ingress list -A; "+
			"wherry events -A --types=Warning; "+
			"wherry -n "+ingressNamespace+" logs -l app.kubernetes.io/name=ingressd --prefix --tail=20"))
		cancel()
		return
	}
}

// trustIngressCA waits until the ingress CA exists, and makes the clients trust it.
func (b gatewayBed) trustIngressCA() {
	b.Helper()
	if ca := b.soon(testbed.Client, "", "wherry", "ingress", "ca"); !b.roots.AppendCertsFromPEM([]byte(ca)) {
		b.Fatalf("wherry ingress ca prints %q", ca)
	}
}

// answersAt waits until the client's request to an address gets a page, a status or an error that contains the text.
func (b gatewayBed) answersAt(address, url, want string) {
	b.Helper()
	eventually(b, func() error {
		page, err := b.get(visit{from: testbed.Client, to: address, url: url})
		if err != nil {
			page = err.Error()
		}
		if !strings.Contains(page, want) {
			return fmt.Errorf("%s answers %s with %q, want %q", address, url, page, want)
		}
		return nil
	})
}
