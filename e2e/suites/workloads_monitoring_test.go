package suites

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// installAddOn applies the manifests that a program's project ships, with only the image replaced.
func installAddOn(t *testing.T, name string) {
	t.Helper()
	manifests := harness.Wherry(t, "kustomize", operatorFile(t, "manifests", name))
	manifests = regexp.MustCompile(`image: \S+`).ReplaceAllString(manifests, "image: "+pushOperator(t, name))
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(addOnLog(t, name))
		}
		harness.CleanUp(t, manifests, "delete", "-f", "-")
	})
	harness.Apply(t, "kube-system", manifests)
	harness.Wherry(t, "-n", "kube-system", "rollout", "status", "deployment/"+name, "--timeout=230s")
}

func addOnLog(t *testing.T, name string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Attempt)
	defer cancel()
	out, err := harness.On(ctx, testbed.Client, "", "wherry", "-n", "kube-system", "logs", "deployment/"+name)
	if err != nil {
		t.Error(err)
	}
	return out
}

// TestKubeStateMetrics checks that kube-state-metrics can watch all its kinds, and follows changes.
func TestKubeStateMetrics(t *testing.T) {
	t.Parallel()
	installAddOn(t, "kube-state-metrics")
	ns := harness.Namespace(t)
	harness.Wherry(t, "-n", ns, "create", "deployment", "web", "--image="+harness.HelloImage, "--replicas=2")
	for _, want := range []string{
		`kube_deployment_status_replicas_available{namespace="` + ns + `",deployment="web"} 2`,
		`kube_pod_container_status_running{namespace="` + ns + `",pod="web-`,
		`kube_node_status_condition{node="n1",condition="Ready",status="true"} 1`,
	} {
		harness.Says(t, want, "get", "--raw", "/api/v1/namespaces/kube-system/services/kube-state-metrics:http-metrics/proxy/metrics")
	}
	if log := addOnLog(t, "kube-state-metrics"); strings.Contains(log, "could not find") || strings.Contains(log, "forbidden") {
		t.Error("kube-state-metrics cannot read some kinds")
	}
}

// TestMetricsServer checks that metrics-server reads the nodes, and that `top` then gets its figures from metrics-server.
func TestMetricsServer(t *testing.T) {
	t.Parallel()
	installAddOn(t, "metrics-server")
	harness.Wherry(t, "wait", "--for=condition=Available", "apiservice/v1beta1.metrics.k8s.io", "--timeout=230s")
	for _, node := range harness.Nodes {
		harness.Says(t, "Mi", "top", "node", node)
	}
	t.Log(harness.Says(t, "metrics-server-", "-n", "kube-system", "top", "pods", "--containers"))

	// Without its server the group is unavailable, but namespaces can still be deleted.
	harness.Wherry(t, "-n", "kube-system", "scale", "deployment/metrics-server", "--replicas=0")
	harness.Eventually(t, func() error {
		unavailable := regexp.MustCompile(`Metrics API not available|\(ServiceUnavailable\)`) // by discovery, or by the request
		if out, err := harness.TryWherry(t, "", "top", "nodes"); err == nil || !unavailable.MatchString(err.Error()) {
			return fmt.Errorf("top without metrics-server: %s, %w; want %s", out, err, unavailable)
		}
		return nil
	})
	harness.Wherry(t, "delete", "namespace", harness.Namespace(t), "--timeout=230s")
}
