package shared

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestMetrics checks the series that dashboards need, and the summary, without Prometheus.
func TestMetrics(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fmt.Sprintf(fixture.MeasuredPod, ""))
	harness.AwaitReady(t, ns, "measured")
	const node = "/api/v1/nodes/n1/proxy"
	paths := map[string]string{
		"cadvisor": node + "/metrics/cadvisor", "probes": node + "/metrics/probes", "kubelet": node + "/metrics",
		"kube-apiserver": "/metrics",
	}
	for job, all := range fixture.DashboardSeries(ns) {
		harness.Eventually(t, func() error {
			text, err := harness.TryWherry(t, "", "get", "--raw", paths[job])
			for _, s := range all {
				err = errors.Join(err, s.Check(testkit.Metrics(text).Sum(s.Selector)))
			}
			return err
		})
	}
	harness.Eventually(t, func() error {
		text, err := harness.TryWherry(t, "", "get", "--raw", node+"/stats/summary")
		var s statsapi.Summary
		if err := errors.Join(err, json.Unmarshal([]byte(text), &s)); err != nil {
			return err
		}
		for _, p := range s.Pods {
			if p.PodRef.Namespace == ns && len(p.Containers) == 1 && p.Containers[0].Rootfs != nil && p.Containers[0].Logs != nil &&
				p.Network != nil && len(p.VolumeStats) == 2 && *p.ProcessStats.ProcessCount >= 3 && len(s.Node.SystemContainers) == 2 {
				return nil
			}
		}
		return fmt.Errorf("the summary lacks parts of the pod or the node: %s", text)
	})
	harness.Wherry(t, "-n", ns, "delete", "pod", "measured")
	harness.Eventually(t, func() error {
		text, err := harness.TryWherry(t, "", "get", "--raw", paths["probes"])
		if _, n := testkit.Metrics(text).Sum("prober_probe_total namespace=" + ns); n > 0 {
			return errors.New("the deleted pod still has series")
		}
		return err
	})
}
