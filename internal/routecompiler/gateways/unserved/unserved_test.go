package unserved

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
)

const cluster = `
gatewayclasses.gateway.networking.k8s.io:
- {metadata: {name: mine}, spec: {controllerName: wherry.dev/gateway}}
- {metadata: {name: cilium}, spec: {controllerName: io.cilium/gateway}, status: {conditions: [{type: Accepted, status: Unknown}]}}
- {metadata: {name: traefik}, spec: {controllerName: traefik.io/gateway}, status: {conditions: [{type: Accepted, status: "True"}]}}
gateways.gateway.networking.k8s.io:
- {metadata: {namespace: net, name: a}, spec: {gatewayClassName: mine}}
- {metadata: {namespace: net, name: b}, spec: {gatewayClassName: envoy}}
- {metadata: {namespace: net, name: c}, spec: {gatewayClassName: cilium}}
- {metadata: {namespace: net, name: d}, spec: {gatewayClassName: traefik}}
listenersets.gateway.networking.k8s.io:
- {metadata: {namespace: shop, name: set}, spec: {parentRef: {namespace: net, name: b}}}
- {metadata: {namespace: shop, name: lost}, spec: {parentRef: {name: a}}}
httproutes.gateway.networking.k8s.io:
- {metadata: {namespace: shop, name: fine}, spec: {parentRefs: [{namespace: net, name: d}, {group: "", kind: Service, name: x}]}}
- {metadata: {namespace: shop, name: web}, spec: {parentRefs: [{name: a}, {namespace: net, name: c}, {namespace: net, name: c}]}}
tcproutes.gateway.networking.k8s.io:
- {metadata: {namespace: shop, name: ssh}, spec: {parentRefs: [{kind: ListenerSet, name: set}]}}
`

func TestFind(t *testing.T) {
	var objects map[string][]*api.Dynamic
	if err := yaml.Unmarshal([]byte(cluster), &objects); err != nil {
		t.Fatal(err)
	}
	want := []string{
		"a: no traffic is routed: the ingress is off",
		"b: no traffic is routed: its GatewayClass envoy does not exist",
		"c: no traffic is routed: the controller io.cilium/gateway has not accepted its GatewayClass cilium",
		"set: its Gateway net/b is not served",
		"lost: its Gateway shop/a does not exist",
		"web: its Gateway net/c is not served",
		"ssh: its ListenerSet shop/set is not served",
	}
	for _, enabled := range []bool{false, true} {
		if enabled {
			want = want[1:]
		}
		var got []string
		for _, o := range Find(func(resource string) []*api.Dynamic { return objects[resource] }, enabled) {
			got = append(got, fmt.Sprintf("%s: %s", o.Name, o.Message))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("with ingress=%v (-want +got):\n%s", enabled, diff)
		}
	}
}
