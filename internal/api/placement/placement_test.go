package placement

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// TestPlacement checks each rule by itself. Package scheduler tests them together with its own
// rules.
func TestPlacement(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{"disk": "ssd", "size": "7"}}}
	const affinity = "{affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: "
	for _, tt := range []struct {
		name, taint, pod string
		// allowed is the result of Rules; start and stay are the results for the taints.
		allowed, start, stay bool
	}{
		{"no rules", "", "{}", true, true, true},
		{"selector", "", "{nodeSelector: {disk: ssd}}", true, true, true},
		{"other selector", "", "{nodeSelector: {disk: hdd}}", false, true, true},
		{"affinity by name", "", affinity + "[{matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}}}}", true, true, true},
		{"other name", "", affinity + "[{matchFields: [{key: metadata.name, operator: In, values: [n2]}]}]}}}}", false, true, true},
		{"one of two terms", "", affinity + "[{matchExpressions: [{key: gpu, operator: Exists}]}, " +
			"{matchExpressions: [{key: size, operator: Gt, values: ['5']}]}]}}}}", true, true, true},
		{"empty term", "", affinity + "[{}]}}}}", false, true, true},
		{"malformed term", "", affinity + "[{matchExpressions: [{key: size, operator: Gt, values: [x]}]}]}}}}", false, true, true},
		{"NoSchedule", "{key: k, value: v, effect: NoSchedule}", "{}", true, false, true},
		{"NoExecute", "{key: k, value: v, effect: NoExecute}", "{}", true, false, false},
		{"PreferNoSchedule", "{key: k, value: v, effect: PreferNoSchedule}", "{}", true, true, true},
		{"tolerated", "{key: k, value: v, effect: NoExecute}", "{tolerations: [{key: k, value: v}]}", true, true, true},
		{"other value", "{key: k, value: v, effect: NoExecute}", "{tolerations: [{key: k, value: w}]}", true, false, false},
		{"number below", "{key: k, value: '3', effect: NoExecute}",
			"{tolerations: [{key: k, operator: Lt, value: '5'}]}", true, true, true},
		{"number above", "{key: k, value: '7', effect: NoExecute}",
			"{tolerations: [{key: k, operator: Lt, value: '5'}]}", true, false, false},
	} {
		var spec corev1.PodSpec
		if err := yaml.UnmarshalStrict([]byte(tt.pod), &spec); err != nil {
			t.Fatal(tt.name, err)
		}
		n := node.DeepCopy()
		if tt.taint != "" {
			n.Spec.Taints = make([]corev1.Taint, 1)
			if err := yaml.UnmarshalStrict([]byte(tt.taint), &n.Spec.Taints[0]); err != nil {
				t.Fatal(tt.name, err)
			}
		}
		rules := RulesOf(&spec)
		needs := Needs{Rules: rules, Tolerations: spec.Tolerations}
		fit := needs.On(n)
		allowed, start, stay := !fit.Excluded, fit.Taint == nil, !fit.evicts
		if allowed != tt.allowed || start != tt.start || stay != tt.stay {
			t.Errorf("%s: allowed %v, start %v, stay %v; want %v, %v, %v",
				tt.name, allowed, start, stay, tt.allowed, tt.start, tt.stay)
		}
	}
}

func TestMalformedPreferenceIsSkipped(t *testing.T) {
	var spec corev1.PodSpec
	if err := yaml.UnmarshalStrict([]byte(`affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [
		{weight: 1, preference: {matchExpressions: [{key: size, operator: Gt, values: [x]}]}},
		{weight: 2, preference: {matchExpressions: [{key: gpu, operator: DoesNotExist}]}}]}}`), &spec); err != nil {
		t.Fatal(err)
	}
	if rules := RulesOf(&spec); rules.Preference(&corev1.Node{}) != 2 {
		t.Errorf("weight %d, want 2", rules.Preference(&corev1.Node{}))
	}
}
