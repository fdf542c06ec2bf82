package ingresses

import (
	"strings"
	"testing"
)

// A wildcard certificate covers one label, while a wildcard listener covers any number.
func TestARouteIsToldOfACertificateForOtherNames(t *testing.T) {
	const managed = `{name: own, port: 443, protocol: HTTPS, hostname: a.m.example.com,
		tls: {options: {wherry.dev/certificates: "true"}}, ` + fromAll + "}"
	c := newGatewayCluster(t)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}, {name: https, port: 443, " + secure + "}, " + managed))
	for name, host := range map[string]string{"covered": "a.example.com", "deep": "a.b.example.com", "taken": "a.m.example.com"} {
		c.apply("HTTPRoute net/" + name + ": " + onEdge + ", hostnames: [" + host + "], rules: [{filters: [{type: RequestRedirect, " +
			"requestRedirect: {hostname: example.org}}]}]")
	}
	problems := c.settle().Problems
	if len(problems) != 1 {
		t.Fatalf("the problems are %+v, want one", problems)
	}
	p := problems[0]
	if p.Object.GetName() != "deep" || p.Outage || !strings.Contains(p.Message, "listener https is valid for a.b.example.com") {
		t.Errorf("the problem is %+v", p)
	}
}
