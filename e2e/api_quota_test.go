package e2e

import "testing"

// TestResourceQuota checks that a quota holds back a Deployment's third pod, that an Event
// says why, and that the pod comes once the quota allows it.
func TestResourceQuota(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	wherry(t, "-n", ns, "create", "quota", "small", "--hard=pods=2")
	apply(t, ns, `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: `+helloImage+`, command: [/hello, sleep]}]}
`)
	pods := []string{"-n", ns, "get", "deployment", "web", "-o", "jsonpath=has {.status.replicas}, ready {.status.readyReplicas}."}
	usage := []string{"-n", ns, "get", "quota", "small", "-o", "jsonpath=uses {.status.used.pods} of {.status.hard.pods}."}
	says(t, "has 2, ready 2.", pods...)
	says(t, "uses 2 of 2.", usage...)
	says(t, "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2",
		"-n", ns, "get", "events", "--field-selector=reason=FailedCreate", "-o", "jsonpath={.items[*].message}")

	wherry(t, "-n", ns, "patch", "quota", "small", "--type=merge", `--patch={"spec":{"hard":{"pods":"3"}}}`)
	says(t, "has 3, ready 3.", pods...)
	says(t, "uses 3 of 3.", usage...)
}
