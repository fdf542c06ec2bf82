package shared

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestAutoscale checks that an autoscaler adds a pod while the pods are busy, and removes it when they
// are idle.
func TestAutoscale(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, `
apiVersion: apps/v1
kind: Deployment
metadata: {name: work}
spec:
  selector: {matchLabels: {app: work}}
  template:
    metadata: {labels: {app: work}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: `+harness.BusyboxImage+`
        command: [sh, -c, "while [ ! -e /idle ]; do :; done; exec sleep 100000"]
        resources: {requests: {cpu: 10m}, limits: {cpu: 50m}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: work}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: work}
  maxReplicas: 2
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
  behavior: {scaleDown: {stabilizationWindowSeconds: 10}}
`)
	ready := []string{"-n", ns, "get", "deployment", "work", "-o", "jsonpath=ready {.status.readyReplicas} of {.status.replicas}."}
	harness.Says(t, "ready 2 of 2.", ready...)
	pods := harness.Wherry(t, "-n", ns, "get", "pods", "-o", "jsonpath={.items[*].metadata.name}")
	for _, pod := range strings.Fields(pods) {
		harness.Wherry(t, "-n", ns, "exec", pod, "--", "touch", "/idle")
	}
	harness.Says(t, "ready 1 of 1.", ready...)
	harness.Says(t, "New size: 1; reason: All metrics below target", "-n", ns, "describe", "hpa", "work")
}
