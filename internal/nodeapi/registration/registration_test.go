package registration

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestParse(t *testing.T) {
	for _, tt := range []struct{ labels, taints, want string }{
		{"disk=ssd empty= topology.kubernetes.io/zone=a node.kubernetes.io/a=b", "a:NoSchedule a=b:NoExecute", ""},
		{"disk", "", "must be KEY=VALUE"},
		{"disk=a/b", "", "a valid label must"},
		{"a=1 a=2", "", "given twice"},
		{"kubernetes.io/hostname=n2", "", "noded sets this label"},
		{"node-role.kubernetes.io/worker=", "", "wherry label node NAME node-role.kubernetes.io/worker="},
		{"x.node-restriction.kubernetes.io/a=b", "", "may not give itself"},
		{"", "a=b", "must be KEY[=VALUE]:EFFECT"},
		{"", ":NoSchedule", "must be non-empty"},
		{"", "a=1:NoSchedule a=2:NoSchedule", "given twice"},
	} {
		_, err := Parse(strings.Fields(tt.labels), strings.Fields(tt.taints))
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q %q: %v, want %q", tt.labels, tt.taints, err, tt.want)
		}
	}
}

func TestMissing(t *testing.T) {
	in, err := Parse([]string{"a=1", "b="}, []string{"t=1:NoSchedule"})
	if err != nil {
		t.Fatal(err)
	}
	node := &corev1.Node{}
	node.Name, node.Labels, node.Spec.Taints = "n1", in.Labels, in.Taints
	if got := in.Missing(node); got != "" {
		t.Errorf("a Node with everything lacks %q", got)
	}
	node.Labels, node.Spec.Taints = map[string]string{"a": "1"}, []corev1.Taint{{Key: "t", Value: "2", Effect: "NoSchedule"}}
	if got, want := in.Missing(node), "wherry label node n1 b= --overwrite; wherry taint node n1 t=1:NoSchedule --overwrite"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
