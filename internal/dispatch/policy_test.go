package dispatch

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
)

// TestPolicies checks which NetworkPolicies a node gets, with which addresses, and that changes elsewhere send
// nothing.
func TestPolicies(t *testing.T) {
	c := newTracked(t)
	object := func(obj api.Object, text string) api.Object {
		t.Helper()
		if err := yaml.UnmarshalStrict([]byte(text), obj); err != nil {
			t.Fatal(err)
		}
		return obj
	}
	pod := func(namespace, name, node, ip, labels string) api.Object {
		return object(&corev1.Pod{}, fmt.Sprintf(`{metadata: {namespace: %s, name: %s, labels: {%s}}, `+
			`spec: {nodeName: %s, containers: [{name: c, ports: [{name: http, containerPort: 8080, protocol: TCP}]}]}, `+
			`status: {phase: Running, podIP: %q}}`, namespace, name, labels, node, ip))
	}
	policy := func(name, spec string) api.Object {
		return object(&networkingv1.NetworkPolicy{}, fmt.Sprintf(`{metadata: {namespace: a, name: %s}, spec: %s}`, name, spec))
	}
	const (
		fromWeb = `{podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress], ingress: [{from: [{podSelector: {matchLabels: {app: ` +
			`web}}}]}]}`
		toHTTP = `{podSelector: {}, policyTypes: [Egress], egress: [{to: [{namespaceSelector: {matchLabels: {team: b}}}], ` +
			`ports: [{port: http}, {port: 53}]}]}`
	)
	drop := func(resource, namespace, name string) func() diff {
		return func() diff {
			return c.commit(store.Change{Op: store.Delete, Key: api.Key{Resource: resource, Namespace: namespace, Name: name}})
		}
	}
	put := func(obj api.Object) func() diff { return func() diff { return c.put(obj) } }
	dual := pod("b", "web", "n3", "10.0.3.3", "app: web").(*corev1.Pod)
	dual.Status.PodIPs = []corev1.PodIP{{IP: "10.0.3.3"}, {IP: "fd00::3"}}
	for _, step := range []struct {
		name string
		do   func() diff
		want string
	}{
		{"namespace b", put(object(&corev1.Namespace{}, `{metadata: {name: b, labels: {team: b}}}`)), ""},
		{"a client elsewhere", put(pod("a", "web", "n2", "10.0.2.1", "app: web")), ""},
		{"a policy without pods here", put(policy("from-web", fromWeb)), ""},
		{"the pod here", put(pod("a", "db", "n1", "", "app: db")), "from-web in [10.0.2.1]"},
		{"its address", put(pod("a", "db", "n1", "10.0.1.1", "app: db")), ""},
		{"another client", put(pod("a", "web2", "n3", "10.0.3.1", "app: web")), "from-web in [10.0.2.1 10.0.3.1]"},
		{"an unrelated pod", put(pod("a", "other", "n3", "10.0.3.2", "app: other")), ""},
		{"a client in another namespace", put(pod("b", "web", "n3", "10.0.3.3", "app: web")), ""},
		{"the client is deleted", drop("pods", "a", "web"), "from-web in [10.0.3.1]"},
		{"no client is left", drop("pods", "a", "web2"), "from-web"},
		{"a port by name", put(policy("to-http", toHTTP)), "to-http out 53 [10.0.3.3] out 8080 [10.0.3.3]"},
		{"a second address", put(dual), "to-http out 53 [10.0.3.3 fd00::3/128] out 8080 [10.0.3.3 fd00::3/128]"},
		{"the namespace has other labels", put(object(&corev1.Namespace{}, `{metadata: {name: b}}`)), "to-http"},
		{"the pod has other labels", put(pod("a", "db", "n1", "10.0.1.1", "app: other")), "-from-web"},
		{"the pod is deleted", drop("pods", "a", "db"), "-to-http"},
	} {
		d := step.do()
		var got []string
		for _, r := range d.remove {
			if r.Resource != "pods" {
				got = append(got, "-"+r.Name)
			}
		}
		for _, r := range d.put {
			if r.Resource != "networkpolicies.networking.k8s.io" {
				continue
			}
			obj, err := assignment.Decode(c.tracker.encoder.Encode(r, "n1"))
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, peersText(obj.(*networkingv1.NetworkPolicy)))
		}
		if text := strings.Join(got, ", "); text != step.want {
			t.Errorf("%s: the node gets %q, want %q", step.name, text, step.want)
		}
	}
}

// peersText returns the name of a policy and its peers and ports.
func peersText(p *networkingv1.NetworkPolicy) string {
	out := p.Name
	list := func(peers []networkingv1.NetworkPolicyPeer) []string {
		var all []string
		for _, peer := range peers {
			all = append(all, strings.TrimSuffix(peer.IPBlock.CIDR, "/32"))
		}
		return all
	}
	for _, r := range p.Spec.Ingress {
		out += fmt.Sprint(" in ", list(r.From))
	}
	for _, r := range p.Spec.Egress {
		out += fmt.Sprint(" out ", r.Ports[0].Port, " ", list(r.To))
	}
	return out
}

// TestLargePolicy checks that a policy that is too large for a session still isolates its pods, and says why it has no rules.
func TestLargePolicy(t *testing.T) {
	c := newTracked(t)
	c.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "a"}})
	for i := range 300 {
		c.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: fmt.Sprint("p", i)},
			Spec: corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{PodIP: fmt.Sprintf("10.244.%d.%d", i/200, i%200)}})
	}
	all := []networkingv1.NetworkPolicyPeer{{NamespaceSelector: &metav1.LabelSelector{}}}
	for _, tt := range []struct {
		ingress, egress int
		omitted         string
	}{{40_000, 0, "1000 selectors"}, {1000, 0, "4 MiB"}, {0, 1000, "4 MiB"}, {10, 10, ""}} {
		p := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "wide"}, Spec: networkingv1.NetworkPolicySpec{
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress},
			Ingress:     slices.Repeat([]networkingv1.NetworkPolicyIngressRule{{From: all}}, tt.ingress),
			Egress:      slices.Repeat([]networkingv1.NetworkPolicyEgressRule{{To: all}}, tt.egress),
		}}
		obj, err := assignment.Decode(c.tracker.messages(1, false, c.put(p))[0].GetPut()[0].GetObject())
		if err != nil {
			t.Fatal(err)
		}
		got := obj.(*networkingv1.NetworkPolicy)
		why, rules := got.Annotations[assignment.RulesOmitted], len(got.Spec.Ingress)+len(got.Spec.Egress)
		if !strings.Contains(why, tt.omitted) || (why != "") != (tt.omitted != "") || (rules == 0) != (why != "") ||
			len(got.Spec.PolicyTypes) != 2 {
			t.Errorf("%+v: the node gets %d rules for %v, and %q", tt, rules, got.Spec.PolicyTypes, why)
		}
	}
}

// TestPoliciesOfANamespaceAreLimited has small policies that grow with the pods: by their peers here, by their named ports on the node.
func TestPoliciesOfANamespaceAreLimited(t *testing.T) {
	peers := []networkingv1.NetworkPolicyPeer{{PodSelector: &metav1.LabelSelector{}}}
	named := []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromString("http"))}}
	for name, rules := range map[string][]networkingv1.NetworkPolicyIngressRule{
		"peers":       slices.Repeat([]networkingv1.NetworkPolicyIngressRule{{From: peers}}, 1000),
		"named ports": {{Ports: slices.Repeat(named, 100)}},
	} {
		c := newTracked(t)
		for i := range 200 {
			c.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: fmt.Sprint("p", i)},
				Spec: corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{PodIP: fmt.Sprint("10.244.0.", i)}})
		}
		c.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "p"}, Spec: corev1.PodSpec{NodeName: "n1"}})
		put := func(namespace string, i int, rules []networkingv1.NetworkPolicyIngressRule) diff {
			return c.put(&networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprint("p", i)},
				Spec: networkingv1.NetworkPolicySpec{Ingress: rules}})
		}
		lastHasRules := func(d diff) bool {
			var p networkingv1.NetworkPolicy
			if err := p.Unmarshal(d.put[len(d.put)-1].Bytes); err != nil {
				t.Fatal(err)
			}
			return len(p.Spec.Ingress) > 0 && p.Annotations[assignment.RulesOmitted] == ""
		}
		for i := range 5 {
			put("a", i, rules)
		}
		if lastHasRules(put("a", 5, rules)) {
			t.Errorf("%s: the sixth policy has its rules", name)
		}
		if !lastHasRules(put("b", 0, []networkingv1.NetworkPolicyIngressRule{{Ports: named}})) {
			t.Errorf("%s: the policy of another namespace has no rules", name)
		}
		var all diff
		for i := range 5 {
			key := api.Key{Resource: policyResource, Namespace: "a", Name: fmt.Sprint("p", i)}
			all.put = append(all.put, c.commit(store.Change{Op: store.Delete, Key: key}).put...)
		}
		if len(all.put) == 0 || all.put[len(all.put)-1].Name != "p5" || !lastHasRules(all) {
			t.Errorf("%s: the sixth policy has no rules after the others were deleted", name)
		}
	}
}

// TestMessagesAreBounded checks that a large object has a message of its own, and that removals are split too.
func TestMessagesAreBounded(t *testing.T) {
	c := newTracked(t)
	var d diff
	for _, size := range []int{maxDelta - 1000, maxDelta + 1000} {
		c.put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "m"},
			Data: map[string]string{"k": strings.Repeat("x", size)}})
		r, _ := c.snapshot().Get(api.Key{Resource: "configmaps", Namespace: "a", Name: "m"})
		d.put = append(d.put, r)
	}
	d.remove = slices.Repeat([]*api.Record{{Key: api.Key{Resource: "configmaps", Name: strings.Repeat("x", 250)}}}, 10_000)
	list, count := c.tracker.messages(1, false, d), 0
	for i, m := range list {
		n := len(m.GetPut()) + len(m.GetRemove())
		count += n
		if n > 1 && proto.Size(m) > maxDelta || m.GetMore() != (i < len(list)-1) {
			t.Errorf("message %d has %d changes in %d bytes, more: %v", i, n, proto.Size(m), m.GetMore())
		}
	}
	if count != len(d.put)+len(d.remove) {
		t.Errorf("the messages have %d changes", count)
	}
}

func TestNamedPortsAreCheapToResolve(t *testing.T) {
	c := newTracked(t)
	c.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "a"}})
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "p"},
		Spec: corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{PodIP: "10.244.0.2"}}
	for i := range int32(500) {
		port := corev1.ContainerPort{Name: "p0", Protocol: corev1.ProtocolTCP, ContainerPort: i + 1}
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Ports: []corev1.ContainerPort{port}})
	}
	c.put(pod)
	p := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "named"}}
	for i := range maxSelectors {
		ports := []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromString(fmt.Sprint("p", i)))}}
		p.Spec.Egress = append(p.Spec.Egress, networkingv1.NetworkPolicyEgressRule{Ports: ports})
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	obj, err := assignment.Decode(c.tracker.messages(1, false, c.put(p))[0].GetPut()[0].GetObject())
	runtime.ReadMemStats(&after)
	if err != nil {
		t.Fatal(err)
	}
	rules := len(obj.(*networkingv1.NetworkPolicy).Spec.Egress)
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 50 || rules != 16 {
		t.Errorf("the policy takes %d MiB of allocations and has %d rules, want at most 50 and 16", mib, rules)
	}
}

func TestSelectorsAreNotParsedForEachPod(t *testing.T) {
	p := &networkingv1.NetworkPolicy{}
	p.Spec.PodSelector.MatchExpressions = []metav1.LabelSelectorRequirement{
		{Key: "app", Operator: metav1.LabelSelectorOpIn, Values: slices.Repeat([]string{"web"}, 900)},
	}
	pod := &api.Record{}
	if n := testing.AllocsPerRun(100, func() { policySelects(p, pod) }); n > 1 {
		t.Errorf("matching a pod takes %v allocations, want at most 1", n)
	}
}
