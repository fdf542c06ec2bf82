package placement

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestShunned(t *testing.T) {
	notReady := corev1.Taint{Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoExecute}
	for _, tt := range []struct {
		name   string
		taints []corev1.Taint
		want   bool
	}{
		{"no taint", nil, false},
		{"not ready", []corev1.Taint{notReady}, false},
		{"NoSchedule", []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoSchedule}}, false},
		{"NoExecute, and not ready", []corev1.Taint{notReady, {Key: "untrusted", Effect: corev1.TaintEffectNoExecute}}, true},
	} {
		if got := Shunned(&corev1.Node{Spec: corev1.NodeSpec{Taints: tt.taints}}); got != tt.want {
			t.Errorf("%s: Shunned returns %v, want %v", tt.name, got, tt.want)
		}
	}
}
