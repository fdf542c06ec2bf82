package netview

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/network"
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
