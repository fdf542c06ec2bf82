package shared

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestResourceQuota checks that a quota holds back a Deployment's third pod, that an Event
// says why, and that the pod comes once the quota allows it.
func TestResourceQuota(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Wherry(t, "-n", ns, "create", "quota", "small", "--hard=pods=2")
	harness.Apply(t, ns, `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: `+harness.HelloImage+`, command: [/hello, sleep]}]}
`)
	pods := []string{"-n", ns, "get", "deployment", "web", "-o", "jsonpath=has {.status.replicas}, ready {.status.readyReplicas}."}
	usage := []string{"-n", ns, "get", "quota", "small", "-o", "jsonpath=uses {.status.used.pods} of {.status.hard.pods}."}
	harness.Says(t, "has 2, ready 2.", pods...)
	harness.Says(t, "uses 2 of 2.", usage...)
	harness.Says(t, "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2",
		"-n", ns, "get", "events", "--field-selector=reason=FailedCreate", "-o", "jsonpath={.items[*].message}")

	harness.Wherry(t, "-n", ns, "patch", "quota", "small", "--type=merge", `--patch={"spec":{"hard":{"pods":"3"}}}`)
	harness.Says(t, "has 3, ready 3.", pods...)
	harness.Says(t, "uses 3 of 3.", usage...)
}
