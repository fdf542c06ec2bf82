package shared

import (
	"errors"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestDevices runs a device plug-in as a pod. Of three pods that request one of its two devices each, the last
// starts after another pod has ended.
func TestDevices(t *testing.T) {
	t.Parallel()
	if err := harness.Shared.Registry.Push("driver:1", harness.Must(testimage.Program("driver"))(t)); err != nil {
		t.Fatal(err)
	}
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("plugin", "n1", fixture.DriverImage, "args: [devices, example.test/dongle, d1, d2]",
		"volumeMounts: [{name: plugins, mountPath: /var/lib/kubelet/device-plugins}]",
		"spec.volumes: [{name: plugins, hostPath: {path: /var/lib/kubelet/device-plugins}}]"))
	harness.Says(t, "2", "get", "node", "n1", "-o", `jsonpath={.status.allocatable.example\.test/dongle}`)
	user := func(name string) string {
		return harness.PodYAML(name, "", harness.BusyboxImage, `command: [sh, -c, "echo test > /dev/$DEVICES && sleep 100000"]`,
			"resources: {limits: {example.test/dongle: 1}}")
	}
	harness.Apply(t, ns, user("one")+user("two"))
	harness.AwaitReady(t, ns, "one", "two")
	ids := ""
	for _, pod := range []string{"one", "two"} {
		ids += harness.Wherry(t, "-n", ns, "exec", pod, "--", "sh", "-c", "echo $DEVICES")
	}
	if !strings.Contains(ids, "d1") || !strings.Contains(ids, "d2") {
		t.Errorf("the pods have the devices %q", ids)
	}
	harness.Apply(t, ns, user("three"))
	harness.Says(t, "0/2 nodes are available: 2 Insufficient example.test/dongle.", "-n", ns, "get", "pod", "three", "-o",
		`jsonpath={.status.conditions[?(@.type=="PodScheduled")].message}`)
	harness.Wherry(t, "-n", ns, "delete", "pod", "one")
	harness.AwaitReady(t, ns, "three")
}

// TestContainerOptions gives a container a device of the node, a ulimit and a stop signal, which an update cannot change.
func TestContainerOptions(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	const options = `{"main": {"devices": [{"hostPath": "/dev/zero", "path": "/dev/stick"}], "stopSignal": "SIGUSR1", ` +
		`"ulimits": {"nofile": {"soft": 123, "hard": 456}}}}`
	const limits = "echo $(ulimit -Sn) of $(ulimit -Hn)"
	pod := func(name string) string {
		text := harness.PodYAML(name, "n1", harness.BusyboxImage, "spec.restartPolicy: Never",
			`command: [sh, -c, "trap 'exit 42' USR1; head -c 3 /dev/stick | wc -c; `+limits+`; while :; do sleep 0.1; done"]`,
			"livenessProbe: {exec: {command: [test, '!', -e, /stop]}, periodSeconds: 1, timeoutSeconds: 300, failureThreshold: 1, "+
				"terminationGracePeriodSeconds: 300}")
		return strings.Replace(text, "  labels:", "  annotations: {wherry.dev/container-options: '"+options+"'}\n  labels:", 1)
	}
	harness.Apply(t, ns, pod("user"))
	harness.Says(t, "3\n123 of 456\n", "-n", ns, "logs", "user")
	if got := harness.Wherry(t, "-n", ns, "exec", "user", "--", "sh", "-c", limits); got != "123 of 456\n" {
		t.Errorf("an exec has the limits %q", got)
	}
	harness.Refused(t, "", []string{"-n", ns, "annotate", "pod", "user", "--overwrite", "wherry.dev/container-options={}"},
		"create the pod again")
	_, _ = harness.TryWherry(t, "", "-n", ns, "exec", "user", "--", "touch", "/stop") // the container may end before the exec does
	harness.Says(t, "42", "-n", ns, "get", "pod", "user", "-o", "jsonpath={.status.containerStatuses[0].state.terminated.exitCode}")
	harness.Wherry(t, "label", "namespace", ns, "pod-security.kubernetes.io/enforce=baseline")
	harness.Eventually(t, func() error { // the next member may not have the label yet
		_, err := harness.TryWherry(t, pod("second"), "-n", ns, "create", "--dry-run=server", "-f", "-")
		if err == nil || !harness.Mentions("host devices")(err) {
			return errors.Join(errors.New("baseline has not refused the device"), err)
		}
		return nil
	})
}
