package shared

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestReplicationController checks that a ReplicationController adopts an orphan,
// follows `kubectl scale`, and replaces a pod whose labels it no longer selects.
func TestReplicationController(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	const spec = `{terminationGracePeriodSeconds: 1, containers: [{name: main, image: ` + harness.HelloImage +
		`, command: [/hello, sleep]}]}`
	harness.Apply(t, ns, "apiVersion: v1\nkind: Pod\nmetadata: {name: orphan, labels: {app: old}}\nspec: "+spec+"\n")
	out, err := harness.TryWherry(t, `
apiVersion: v1
kind: ReplicationController
metadata: {name: old}
spec:
  replicas: 2
  template:
    metadata: {labels: {app: old}}
    spec: `+spec+"\n", "-n", ns, "create", "-f", "-")
	if err != nil || out != "replicationcontroller/old created\n" {
		t.Fatalf("%v\n%s", err, out)
	}
	status := []string{"-n", ns, "get", "rc", "old", "-o",
		"jsonpath=has {.status.replicas}, ready {.status.readyReplicas}, of {.status.observedGeneration}."}
	harness.Says(t, "has 2, ready 2, of 1.", status...)
	owner := []string{"-n", ns, "get", "pod", "orphan", "-o", "jsonpath=of {.metadata.ownerReferences[*].kind}."}
	harness.Says(t, "of ReplicationController.", owner...)

	harness.Wherry(t, "-n", ns, "scale", "rc", "old", "--replicas=3")
	harness.Says(t, "has 3, ready 3, of 2.", status...)
	harness.Wherry(t, "-n", ns, "label", "pod", "orphan", "app=released", "--overwrite")
	harness.Says(t, "of .", owner...)
	harness.Says(t, "True True True", "-n", ns, "get", "pods", "-l", "app=old", "-o",
		`jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}`)

	harness.Wherry(t, "-n", ns, "scale", "rc", "old", "--replicas=0")
	harness.Says(t, "left: .", "-n", ns, "get", "pods", "-l", "app=old", "-o", "jsonpath=left: {.items[*].metadata.name}.")
	harness.Says(t, "has 0, ready , of 3.", status...)
	harness.Wherry(t, "-n", ns, "get", "pod", "orphan")
	harness.Says(t, "SuccessfulDelete", "-n", ns, "describe", "rc", "old")
}
