package suites

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// twoClaims is an application whose pod uses the claims d and e.
const twoClaims = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: ` + harness.BusyboxImage + `
        command: [sleep, "100000"]
        volumeMounts: [{name: d, mountPath: /d}, {name: e, mountPath: /e}]
      volumes: [{name: d, persistentVolumeClaim: {claimName: d}}, {name: e, persistentVolumeClaim: {claimName: e}}]
`

// TestOffsiteMoveOfAPod checks that the claims of a pod stay together, and that the command outlasts a restart of its member.
func TestOffsiteMoveOfAPod(t *testing.T) {
	d := harness.WithBusybox(t, harness.NewBed(t, "move-pod", 1, 2, ""))
	runsOn := func(node string) {
		t.Helper()
		d.Says(testbed.Client, "dd\nee\n", "wherry", "exec", "deployment/app", "--", "cat", "/d/file", "/e/file")
		d.Says(testbed.Client, node, "wherry", "get", "pods", "--field-selector=status.phase=Running", "-o", "jsonpath={..nodeName}")
	}
	d.Wherry(twoClaims, "apply", "-f", "-")
	d.Sh(testbed.Client, `mkdir d e; echo dd >d/file; echo ee >e/file
		wherry volume import d d --size 32Mi --node n1`)
	d.Prints("on node n1", "wherry volume import e e --size 32Mi")
	runsOn("n1")

	d.Sh(testbed.Client, "wherry taint node n2 busy=yes:NoSchedule")
	d.Fails("node n2 has the taint busy", "wherry volume move d n2 --evict")
	d.Sh(testbed.Client, "wherry taint node n2 busy-")
	d.Prints("claim default/e is on node n2, because the same pods use it", "wherry volume move d n2 --evict")
	runsOn("n2")

	d.Sh(testbed.Client, "wherry scale deployment app --replicas 0; wherry wait --timeout=5m --for=delete pod -l app=app")
	d.Check(d.Bed.Kill(t.Context(), "n2", ""))
	d.Fails("claim e, which stays", "wherry volume move d n1 --timeout=1s 2>&1") // the move of d continues, and waits for n2
	moved := make(chan error, 1)
	go func() {
		_, err := d.Try(testbed.Client, "", "wherry", "volume", "move", "e", "n1", "--timeout=9m")
		moved <- err
	}()
	d.Says(testbed.Client, "n1 n1", "wherry", "get", "pv", "-o", "jsonpath={..nodeAffinity..values[0]}")
	d.Check(d.Bed.Kill(t.Context(), "c1", ""))
	d.Start("c1")
	d.Start("n2")
	d.Check(<-moved)
	d.Sh(testbed.Client, "wherry scale deployment app --replicas 1")
	runsOn("n1")
}
