package netview

import (
	"fmt"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// randomObject returns one of a few services, slices, nodes and settings.
func randomObject(t *testing.T, r *rand.Rand) api.Object {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	i := 1 + r.IntN(3)
	switch r.IntN(6) {
	case 0:
		return parse[corev1.Node](t, fmt.Sprintf(`{metadata: {name: n%d, labels: {%s}}, spec: {podCIDR: 10.244.%[1]d.0/24}, `+
			`status: {addresses: [{type: InternalIP, address: 10.0.%[3]d.%[1]d}]}}`,
			i, pick("", corev1.LabelNodeExcludeBalancers+": x"), r.IntN(2)))
	case 1:
		return parse[corev1.ConfigMap](t, `{metadata: {namespace: kube-system, name: wherry}, data: {load-balancer-addresses: `+
			pick("10.0.0.200/30", "10.0.0.201")+`, external-ips: `+pick("10.7.0.1", "10.0.0.0/24")+`}}`)
	case 2, 3:
		return slice(fmt.Sprint("x", i), pick("s1", "s2", "s3"), pick("10.244.1.1", "10.244.2.1", "~10.244.1.1"))
	}
	return parse[corev1.Service](t, fmt.Sprintf(`{metadata: {namespace: demo, name: s%d}, spec: {type: %s, clusterIP: %s, `+
		`externalTrafficPolicy: Local, healthCheckNodePort: 3000%[1]d, externalIPs: [10.0.0.1, 10.0.1.2, 10.7.0.1], `+
		`ports: [{name: http, port: 80, protocol: TCP}]}, `+
		`status: {loadBalancer: {ingress: [{ip: 10.0.0.20%[1]d}]}}}`,
		i, pick("LoadBalancer", "LoadBalancer", "ClusterIP"), pick("None", "10.96.0.1", "10.96.0.2")))
}

func TestChangesGiveTheSameRulesAsAFullUpdate(t *testing.T) {
	result := func(v *View) string {
		cfg := v.Proxy(svcproxy.Config{LocalPodCIDRs: v.PodRanges()})
		return fmt.Sprint(text(cfg), cfg.Peers, cfg.HealthChecks, v.Addresses())
	}
	v, r, objects := New("n1"), rand.New(rand.NewPCG(1, 2)), assignment.Objects{}
	for round := range 1000 {
		obj := randomObject(t, r)
		if key := assignment.KeyOf(obj); r.IntN(5) == 0 {
			delete(objects, key)
			v.Delete(key)
		} else {
			objects[key] = obj
			v.Put(obj)
		}
		full := New("n1")
		for _, obj := range objects {
			full.Put(obj)
		}
		if got, want := result(v), result(full); got != want {
			t.Fatalf("round %d: got\n%s\nwant\n%s", round, got, want)
		}
	}
}

// TestChangeDoesNotDependOnSize counts the allocations of one change, beside few and many other objects.
func TestChangeDoesNotDependOnSize(t *testing.T) {
	allocations := func(others int) float64 {
		v := balanced(t, "")
		for i := range others {
			other := v.services.byName[Name{"demo", "web"}].DeepCopy()
			other.Name = fmt.Sprint("other", i)
			v.Put(other)
			node := v.Self().DeepCopy()
			node.Name = other.Name
			v.Put(node)
		}
		v.Put(service("plain", "10.96.0.6"))
		i := 0
		return testing.AllocsPerRun(100, func() { // it leaves out the first call
			i++
			v.Put(slice("x", "plain", []string{"10.1.0.1", "10.1.0.2"}[i%2]))
			v.Proxy(svcproxy.Config{})
			v.Addresses()
		})
	}
	if few, many := allocations(1), allocations(1000); many > few+100 {
		t.Errorf("a change allocates %v times beside one service and node, and %v times beside 1,000", few, many)
	}
}
