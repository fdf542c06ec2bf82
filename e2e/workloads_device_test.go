package e2e

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const driverImage = registryHost + "/driver:1" // see e2e/images/driver

// TestDevices runs a device plug-in as a pod. Of three pods that request one of its two devices each, the last
// starts after another pod has ended.
func TestDevices(t *testing.T) {
	t.Parallel()
	if err := suite.registry.Push("driver:1", must(testimage.Program(t.Context(), "driver"))(t)); err != nil {
		t.Fatal(err)
	}
	ns := namespace(t)
	apply(t, ns, podYAML("plugin", "n1", driverImage, "args: [devices, example.test/dongle, d1, d2]",
		"volumeMounts: [{name: plugins, mountPath: /var/lib/kubelet/device-plugins}]",
		"spec.volumes: [{name: plugins, hostPath: {path: /var/lib/kubelet/device-plugins}}]"))
	says(t, "2", "get", "node", "n1", "-o", `jsonpath={.status.allocatable.example\.test/dongle}`)
	user := func(name string) string {
		return podYAML(name, "", busyboxImage, `command: [sh, -c, "echo test > /dev/$DEVICES && sleep 100000"]`,
			"resources: {limits: {example.test/dongle: 1}}")
	}
	apply(t, ns, user("one")+user("two"))
	awaitReady(t, ns, "one", "two")
	ids := ""
	for _, pod := range []string{"one", "two"} {
		ids += wherry(t, "-n", ns, "exec", pod, "--", "sh", "-c", "echo $DEVICES")
	}
	if !strings.Contains(ids, "d1") || !strings.Contains(ids, "d2") {
		t.Errorf("the pods have the devices %q", ids)
	}
	apply(t, ns, user("three"))
	says(t, "0/2 nodes are available: 2 Insufficient example.test/dongle.", "-n", ns, "get", "pod", "three", "-o",
		`jsonpath={.status.conditions[?(@.type=="PodScheduled")].message}`)
	wherry(t, "-n", ns, "delete", "pod", "one")
	awaitReady(t, ns, "three")
}
