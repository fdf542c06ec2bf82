package netview

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
)

func TestLyingNodeChangesNoOtherPeer(t *testing.T) {
	node := func(name string, i int) *corev1.Node {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		n.Annotations = map[string]string{assignment.MACAddresses: fmt.Sprint("02:00:00:00:00:0", i)}
		n.Spec.PodCIDR = fmt.Sprintf("10.244.%d.0/24", i)
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: fmt.Sprint("10.0.0.", i)}}
		return n
	}
	for _, victim := range []*corev1.Node{node("n1", 1), node("n2", 2)} {
		for _, lie := range lyingnode.All() {
			v := New("n1")
			v.putNode(node("n1", 1))
			v.putNode(node("n2", 2))
			want, _ := v.Network(network.Config{})
			v.putNode(lie.Node(node("liar", 3), victim))
			got, _ := v.Network(network.Config{})
			got.Peers = slices.DeleteFunc(got.Peers, func(p network.Peer) bool { return p.Name == "liar" })
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%s, against %s: the network is %+v, want %+v", lie.Name, victim.Name, got, want)
			}
		}
	}
}

// TestLyingNodeDivertsNoAddress has a node that reports a foreign address, and withdraws it. The statuses of load balancers follow later.
func TestLyingNodeDivertsNoAddress(t *testing.T) {
	const node = `{metadata: {name: %s}, status: {addresses: [{type: InternalIP, address: %s}]}}`
	v := New("n1")
	v.Put(parse[corev1.Node](t, fmt.Sprintf(node, "n1", "10.0.0.1")))
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: demo, name: web}, spec: {type: LoadBalancer, clusterIP: 10.96.0.5,
		ports: [{port: 80, protocol: TCP}]}, status: {loadBalancer: {ingress: [{ip: 10.0.0.1}, {ip: 192.0.2.7}]}}}`))
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: demo, name: named}, spec: {clusterIP: 10.96.0.6,
		externalIPs: [10.0.0.1, 192.0.2.7], ports: [{port: 81, protocol: TCP}]}}`))
	// While the report stands, the address may be one that n1 has but does not advertise, such as its public address.
	for _, reported := range []string{"10.0.0.3", "192.0.2.7"} {
		v.Put(parse[corev1.Node](t, fmt.Sprintf(node, "liar", reported)))
		if got := fmt.Sprint(v.Proxy(svcproxy.Config{}).Services.Get("demo/web").BalancerIPs); got != "[10.0.0.1]" {
			t.Errorf("while the other node reports %s, the load balancer has %s", reported, got)
		}
		if got := fmt.Sprint(v.Proxy(svcproxy.Config{}).Services.Get("demo/named").ExternalIPs); got != "[10.0.0.1]" {
			t.Errorf("while the other node reports %s, the external IPs are %s", reported, got)
		}
	}
}
