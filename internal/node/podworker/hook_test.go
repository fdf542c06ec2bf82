package podworker

import (
	goruntime "runtime"
	"testing"
	"weak"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/node/probes"
)

func TestPodWithoutAddressReachesNoPortOfTheNode(t *testing.T) {
	spec := con("a", "serve")
	get := &corev1.HTTPGetAction{Port: intstr.FromInt32(1)}
	if target, err := httpTarget(get, &spec, "", hookAgent); err == nil {
		t.Errorf("a hook calls %s, want an error", target.URL())
	}
	p := &podRecord{pod: podOf(corev1.RestartPolicyAlways, spec)}
	for _, h := range []corev1.ProbeHandler{
		{HTTPGet: get},
		{TCPSocket: &corev1.TCPSocketAction{Port: get.Port}},
		{GRPC: &corev1.GRPCAction{Port: 1}},
	} {
		check := (&prober{}).check(p, &spec, nil, &corev1.Probe{ProbeHandler: h})
		if got, message := check(t.Context()); got != probes.Unknown {
			t.Errorf("probe %v: got %v (%s), want Unknown", h, got, message)
		}
	}
}

// A hook can wait for a whole grace period, while the pod gets a new version for each of its containers.
func TestHookRetainsNoVersionOfThePod(t *testing.T) {
	handler := &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{Host: "127.0.0.1", Port: intstr.FromInt32(1)}}
	spec := &corev1.Container{Name: "a"}
	retained := weak.Make(spec)
	run := hookRunner{}.hook(&podRecord{pod: &corev1.Pod{}}, handler, spec, "a")
	goruntime.GC()
	if retained.Value() != nil {
		t.Error("the hook retains its container's spec")
	}
	goruntime.KeepAlive(run)
}
