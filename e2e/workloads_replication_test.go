package e2e

import "testing"

// TestReplicationController checks that a ReplicationController adopts an orphan,
// follows `kubectl scale`, and replaces a pod whose labels it no longer selects.
func TestReplicationController(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	const spec = `{terminationGracePeriodSeconds: 1, containers: [{name: main, image: ` + helloImage + `, command: [/hello, sleep]}]}`
	apply(t, ns, "apiVersion: v1\nkind: Pod\nmetadata: {name: orphan, labels: {app: old}}\nspec: "+spec+"\n")
	out, err := tryWherry(t, `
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
	says(t, "has 2, ready 2, of 1.", status...)
	owner := []string{"-n", ns, "get", "pod", "orphan", "-o", "jsonpath=of {.metadata.ownerReferences[*].kind}."}
	says(t, "of ReplicationController.", owner...)

	wherry(t, "-n", ns, "scale", "rc", "old", "--replicas=3")
	says(t, "has 3, ready 3, of 2.", status...)
	wherry(t, "-n", ns, "label", "pod", "orphan", "app=released", "--overwrite")
	says(t, "of .", owner...)
	says(t, "True True True", "-n", ns, "get", "pods", "-l", "app=old", "-o",
		`jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}`)

	wherry(t, "-n", ns, "scale", "rc", "old", "--replicas=0")
	says(t, "left: .", "-n", ns, "get", "pods", "-l", "app=old", "-o", "jsonpath=left: {.items[*].metadata.name}.")
	says(t, "has 0, ready , of 3.", status...)
	wherry(t, "-n", ns, "get", "pod", "orphan")
	says(t, "SuccessfulDelete", "-n", ns, "describe", "rc", "old")
}
