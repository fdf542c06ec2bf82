package ingresses

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestGatewayAddresses(t *testing.T) {
	const listener = "{name: l, port: 80, protocol: HTTP, " + fromAll + "}"
	const ranges = "infrastructure: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: "
	for _, tt := range []struct{ fields, want, conditions string }{
		{"addresses: [{type: IPAddress}]", "[] []", ""},
		{"addresses: [{value: 10.0.0.1}, {value: 'fd00::1'}], annotations: {lbipam.cilium.io/ips: 10.0.0.2}", "[10.0.0.1 fd00::1] []",
			"!Programmed=AddressNotAssigned"},
		{"annotations: {lbipam.cilium.io/ips: 10.0.0.2}, infrastructure: {annotations: {metallb.io/loadBalancerIPs: 10.0.0.3}}",
			"[10.0.0.3] []", ""},
		{ranges + "'10.1.1.1/8, fd00::/8'}}", "[] [10.0.0.0/8 fd00::/8]", ""},
		{ranges + "lan}}", "", "!Accepted=Invalid !Programmed=Invalid"},
		{ranges + "'::ffff:10.1.0.0/112'}}", "", "!Accepted=Invalid !Programmed=Invalid"},
		{ranges + "''}}", "", "!Accepted=Invalid !Programmed=Invalid"},
		{"addresses: [{type: Hostname, value: x}]", "", "!Accepted=UnsupportedAddress !Programmed=Invalid"},
		{"annotations: {lbipam.cilium.io/ips: '${IP}'}", "", "!Accepted=UnsupportedAddress !Programmed=Invalid"},
		{"addresses: [{value: 10.0.0.1}, {value: 10.0.0.2}]", "", "!Programmed=AddressNotUsable"},
		{"infrastructure: {parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: lan}}", "",
			"!Accepted=InvalidParameters !Programmed=Invalid"},
		{"infrastructure: {parametersRef: {group: x, kind: Unknown, name: x}}", "", "!Accepted=InvalidParameters !Programmed=Invalid"},
		{"infrastructure: {parametersRef: {group: '', kind: ConfigMap, name: lan}}", "", "!Accepted=InvalidParameters !Programmed=Invalid"},
		{"infrastructure: {parametersRef: {group: '', kind: ConfigMap, name: gone}}", "",
			"!Accepted=InvalidParameters !Programmed=Invalid"},
		{"frontendValidation: {}", "", "!Accepted=Invalid !Programmed=Invalid"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge(listener, tt.fields), plainApp,
			"EnvoyProxy net/lan: provider: {kubernetes: {envoyService: {loadBalancerSourceRanges: [10.0.0.0/8]}}}")
		c.put("configmaps", &corev1.ConfigMap{ObjectMeta: c.meta("net/lan"),
			Data: states{"service": "spec: {loadBalancerSourceRanges: []}"}})
		got := ""
		for _, g := range c.settle().Gateways {
			got = fmt.Sprint(g.Addresses, g.SourceRanges)
		}
		conditions, _, _ := strings.Cut(c.conditions("Gateway net/edge"), "l(")
		if got != tt.want || strings.TrimSpace(conditions) != tt.conditions {
			t.Errorf("%s: got %q with %q, want %q with %q", tt.fields, got, conditions, tt.want, tt.conditions)
		}
		if tt.want != "" {
			continue
		}
		c.apply(edge(listener))
		c.settle()
		c.apply(edge(listener, tt.fields))
		if r := c.settle(); len(r.Gateways) != 1 || !slices.Equal(r.Gateways[0].Ports, []int32{80}) || len(r.Config.Ports) > 0 {
			t.Errorf("%s: the edited Gateway must keep its Service and serve nothing: %+v, %v", tt.fields, r.Gateways, r.Config.Ports)
		}
	}
}

func TestGatewayWaitsForItsService(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp, "Gateway net/second: gatewayClassName: wherry, listeners: [{name: l, port: 80, protocol: HTTP}]")
	expect := func(step string, ports int, reason string) {
		t.Helper()
		r := c.compile()
		for _, s := range r.Statuses() {
			c.setStatus(s.Object, s.Value)
		}
		if got := c.conditions("Gateway net/edge"); len(r.Config.Ports) != ports || !strings.HasPrefix(got, "!Programmed="+reason) {
			t.Errorf("%s: %d ports and %q, want %d and %s", step, len(r.Config.Ports), got, ports, reason)
		}
	}
	expect("no Service", 0, "AddressNotAssigned")
	list := c.settle().Gateways
	svc := c.gatewayService(list[0])
	c.put("daemonsets.apps", &appsv1.DaemonSet{ObjectMeta: c.meta(routing.Namespace + "/" + routing.Name)})
	expect("no ingressd", 2, "Pending")
	svc.Spec.Ports[0].TargetPort.IntVal = routing.HTTPPort
	expect("the port of the Ingresses", 1, "Pending")
	svc.Spec.Ports[0].TargetPort = c.gatewayService(list[1]).Spec.Ports[0].TargetPort
	expect("one pod port twice", 0, "NoResources")
	svc.Spec.Ports[0].TargetPort.IntVal = routing.LastPodPort
	svc.Status = corev1.ServiceStatus{Conditions: []metav1.Condition{{Type: gateways.AddressCondition, Status: metav1.ConditionFalse,
		Reason: "AddressNotUsable"}}}
	expect("a taken address", 2, "AddressNotUsable")
}

func TestStatusesOfOtherControllersStay(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp)
	c.settle()
	status := c.find("HTTPRoute a/app").Content["status"].(map[string]any)
	own := status["parents"].([]any)[0].(map[string]any)
	own["conditions"].([]any)[0].(map[string]any)["lastTransitionTime"] = "2020-01-01T00:00:00Z"
	status["parents"] = []any{own, fromYAML[any](t, "{parentRef: {name: theirs}, controllerName: example.com/x, conditions: []}")}
	c.setStatus(c.find("HTTPRoute a/app"), status)
	if list := c.compile().Statuses(); len(list) > 0 {
		t.Errorf("another controller's entry causes a write: %+v", list)
	}
	c.apply(plainApp)
	c.settle()
	parents := convert[gatewayv1.RouteStatus](t, c.find("HTTPRoute a/app").Content["status"]).Parents
	if len(parents) != 2 || parents[1].Conditions[0].LastTransitionTime.Year() != 2020 {
		t.Errorf("a new generation changes the time or the other entry: %+v", parents)
	}
	c.apply("Gateway net/edge: gatewayClassName: theirs, listeners: [{name: http, port: 80, protocol: HTTP}]")
	if r := c.expectGateways(expectation{conditions: states{"HTTPRoute a/app": "theirs()"}}); len(r.Gateways)+len(r.Config.Ports) > 0 {
		t.Errorf("another controller's Gateway is served: %+v", r.Gateways)
	}
}

// TestMissingClass checks that no port closes between the deletion of the class wherry and its creation by the controller.
func TestMissingClass(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp)
	before := c.settle().Config
	c.drop("GatewayClass /wherry")
	if r := c.compile(); !routing.Diff(before, r.Config).Empty() || len(r.Gateways) != 1 || len(r.Statuses()) > 0 {
		t.Errorf("without the class: %d Gateways, changes %+v, statuses %+v", len(r.Gateways), routing.Diff(before, r.Config), r.Statuses())
	}
	c.apply("GatewayClass /wherry: controllerName: example.com/other")
	if r := c.compile(); len(r.Gateways)+len(r.Config.Ports) > 0 {
		t.Errorf("the Gateway of another controller's class wherry is served: %+v", r.Gateways)
	}
}

func TestClassStatus(t *testing.T) {
	c := newGatewayCluster(t)
	define := func(version, channel string) (features []string) {
		crd := &api.Dynamic{ObjectMeta: c.meta("/" + gateways.Classes)}
		crd.Annotations = states{gatewayv1.GroupName + "/bundle-version": version, gatewayv1.GroupName + "/channel": channel}
		c.put("customresourcedefinitions.apiextensions.k8s.io", crd)
		c.settle()
		for _, f := range convert[gatewayv1.GatewayClassStatus](t, c.find("GatewayClass /wherry").Content["status"]).SupportedFeatures {
			features = append(features, string(f.Name))
		}
		return features
	}
	if got := define("v1.2.1", "standard"); slices.Contains(got, "HTTPRouteRetry") || c.conditions("GatewayClass /wherry") != "" {
		t.Errorf("older standard definitions: %q with %q", c.conditions("GatewayClass /wherry"), got)
	}
	got := define("v1.7.0", "experimental")
	if !slices.Contains(got, "HTTPRouteRetry") || !slices.IsSorted(got) ||
		c.conditions("GatewayClass /wherry") != "!SupportedVersion=UnsupportedVersion" {
		t.Errorf("newer experimental definitions: %q with %q", c.conditions("GatewayClass /wherry"), got)
	}
	c.apply(plainApp)
	c.settle()
	c.settings("{ingress: 'false'}")
	c.expectGateways(expectation{conditions: states{"HTTPRoute a/app": "", "Gateway net/edge": "!Accepted=Pending !Programmed=Invalid"}})
}
