package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// TestRefusal checks that a node rejects pods that it cannot run, with the kubelet's reasons and messages.
func TestRefusal(t *testing.T) {
	var node corev1.Node
	var other corev1.Pod
	for text, into := range map[string]any{`
metadata: {name: n1, labels: {disk: ssd}}
spec: {taints: [{key: broken, effect: NoExecute}, {key: busy, effect: NoSchedule}]}
status: {allocatable: {cpu: "2", memory: 1Gi, pods: "3", example.com/seat: "1", example.com/device: "0"}}`: &node,
		`spec: {containers: [{name: c, resources: {requests: {cpu: 500m, memory: 512Mi}}}]}`: &other} {
		if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
			t.Fatal(err)
		}
	}
	const tolerates = `tolerations: [{key: broken, operator: Exists}], containers: [{name: c, resources: {requests: `
	for _, tt := range []struct {
		name, spec   string
		others       int
		reason, says string
	}{
		{"it fits exactly", `{` + tolerates + `{cpu: 1500m, memory: 512Mi}}}]}`, 1, "", ""},
		{"no requests", `{` + tolerates + `{}}}]}`, 2, "", ""},
		{"too many pods", `{` + tolerates + `{}}}]}`, 3, "OutOfpods",
			"Node didn't have enough resource: pods, requested: 1, used: 3, capacity: 3"},
		{"processors", `{` + tolerates + `{cpu: 1501m}}}]}`, 1, "OutOfcpu",
			"Node didn't have enough resource: cpu, requested: 1501, used: 500, capacity: 2000"},
		{"memory", `{` + tolerates + `{memory: 1Mi}}}]}`, 2, "OutOfmemory",
			"Node didn't have enough resource: memory, requested: 1048576, used: 1073741824, capacity: 1073741824"},
		{"huge pages", `{` + tolerates + `{hugepages-2Mi: 2Mi}}}]}`, 0, "OutOfhugepages-2Mi",
			"Node didn't have enough resource: hugepages-2Mi, requested: 2097152, used: 0, capacity: 0"},
		{"an extended resource", `{` + tolerates + `{example.com/seat: 2}}}]}`, 0, "OutOfexample.com/seat",
			"Node didn't have enough resource: example.com/seat, requested: 2, used: 0, capacity: 1"},
		{"a device, and an unknown resource", `{` + tolerates + `{example.com/device: 1, example.com/other: 1}}}]}`, 0, "", ""},
		{"selector", `{nodeSelector: {disk: hdd}, ` + tolerates + `{}}}]}`, 0, "NodeAffinity",
			"Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector"},
		{"taint", `{containers: [{name: c}]}`, 0, "TaintToleration",
			"Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate"},
	} {
		var pod corev1.Pod
		if err := yaml.UnmarshalStrict([]byte("spec: "+tt.spec), &pod); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		others := make([]*corev1.Pod, tt.others)
		for i := range others {
			others[i] = &other
		}
		got := refusedBy(&node, &pod, others, func(name corev1.ResourceName) bool { return name == "example.com/device" })
		if got == nil {
			got = &refusal{}
		}
		if *got != (refusal{tt.reason, tt.says}) {
			t.Errorf("%s: %+v", tt.name, *got)
		}
	}
}
