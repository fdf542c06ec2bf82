package nodeconfig

import (
	"encoding/json"
	"path/filepath"
	"testing"
	"time"

	kubeletv1beta1 "k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"
)

// The kubelet's own type must know every field of /configz.
func TestKubeletConfiguration(t *testing.T) {
	c, err := parse(t, true, "--config", filepath.Join(t.TempDir(), "noded.yaml"), "--name=n7", "--max-pods=12",
		"--reserved-memory=200Mi", "--reserved-pids=100", "--shutdown-grace-period=10s", "--max-restart-delay=30s")
	if err != nil {
		t.Fatal(err)
	}
	settings, err := c.KubeletConfiguration()
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(settings)
	if err != nil {
		t.Fatal(err)
	}
	var got kubeletv1beta1.KubeletConfiguration
	if err := yaml.UnmarshalStrict(text, &got); err != nil {
		t.Fatalf("decode %s: %v", text, err)
	}
	for _, tt := range []struct {
		name      string
		got, want any
	}{
		{"maxPods", got.MaxPods, int32(12)},
		{"systemReserved.memory", got.SystemReserved["memory"], "200Mi"},
		{"systemReserved.pid", got.SystemReserved["pid"], "100"},
		{"shutdownGracePeriodCriticalPods", got.ShutdownGracePeriodCriticalPods.Duration, 5 * time.Second},
		{"maxContainerRestartPeriod", got.CrashLoopBackOff.MaxContainerRestartPeriod.Duration, 30 * time.Second},
	} {
		if tt.got != tt.want {
			t.Errorf("%s is %v, want %v", tt.name, tt.got, tt.want)
		}
	}
}
