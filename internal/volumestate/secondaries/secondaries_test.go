package secondaries

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// nodes returns a, b and c with 300, 200 and 100 bytes. edit changes b.
func nodes(edit func(b *corev1.Node)) []*corev1.Node {
	node := func(name, capacity string) *corev1.Node {
		return &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{
				Name:        name,
				Labels:      map[string]string{"name": name},
				Annotations: map[string]string{claims.LocalCapacity: capacity, claims.ReplicaSupport: claims.ReplicasSupported},
			},
			Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		}
	}
	b := node("b", "200")
	if edit != nil {
		edit(b)
	}
	return []*corev1.Node{node("c", "100"), b, node("a", "300")}
}

func TestChoose(t *testing.T) {
	pods := func(spec corev1.PodSpec) []*corev1.Pod {
		return []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Spec: spec}}
	}
	tolerant := pods(corev1.PodSpec{Tolerations: []corev1.Toleration{{Key: "x", Operator: corev1.TolerationOpExists}}})
	tainted := func(b *corev1.Node) { b.Spec.Taints = []corev1.Taint{{Key: "x", Effect: corev1.TaintEffectNoSchedule}} }
	onlyC := []corev1.TopologySelectorTerm{
		{MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: "name", Values: []string{"c"}}}},
	}
	for _, tt := range []struct {
		name    string
		request Request
		edit    func(*corev1.Node)
		used    map[string]int64
		// want is a node, or the beginning of the reasons.
		want string
	}{
		{name: "the most room", want: "b"},
		{name: "used space", used: map[string]int64{"b": 150}, want: "c"},
		{name: "a preferred node", request: Request{Prefer: []string{"a", "gone", "c", "b"}}, want: "c"},
		{name: "a preferred node without room", request: Request{Size: 101, Prefer: []string{"c"}}, want: "b"},
		{name: "just enough room", request: Request{Size: 200}, want: "b"},
		{name: "no room", request: Request{Size: 201}, want: "node b has 200 of free space for volumes, but needs 201"},
		{name: "topologies", request: Request{Topologies: onlyC}, want: "c"},
		{name: "a selector", request: Request{Pods: pods(corev1.PodSpec{NodeSelector: map[string]string{"name": "c"}})}, want: "c"},
		{name: "a taint without pods", edit: tainted, want: "c"},
		{name: "a taint", request: Request{Size: 101, Pods: pods(corev1.PodSpec{})}, edit: tainted, want: "node b has the taint x (pod p"},
		{name: "a tolerated taint", request: Request{Pods: tolerant}, edit: tainted, want: "b"},
		{name: "cordoned", edit: func(b *corev1.Node) { b.Spec.Unschedulable = true }, want: "c"},
		{name: "not ready", edit: func(b *corev1.Node) { b.Status.Conditions = nil }, want: "c"},
		{name: "an old noded", edit: func(b *corev1.Node) { delete(b.Annotations, claims.ReplicaSupport) }, want: "c"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.request.Primary = "a"
			node, why := tt.request.Choose(nodes(tt.edit), tt.used)
			if node != tt.want && (len(tt.want) == 1 || node != "" || !strings.HasPrefix(why, tt.want)) {
				t.Errorf("got %q and %q, want %q", node, why, tt.want)
			}
		})
	}
}

func TestShortage(t *testing.T) {
	for _, tt := range []struct {
		name  string
		nodes []*corev1.Node
		size  int64
		want  string
	}{
		{"two nodes with room", nodes(nil), 200, ""},
		{"one node with room", nodes(nil), 300, "node b has 200 of"},
		{"no node with room", nodes(nil), 301, "node a has 300 of"},
		{"one node", nodes(nil)[:1], 1, "the cluster has no other node"},
		{"many nodes", append(nodes(nil), nodes(nil)...), 301, "; and 3 more"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := (Request{Size: tt.size}).Shortage(tt.nodes, nil); !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
