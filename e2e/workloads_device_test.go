package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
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

// withDriver loads busybox and the image of the drivers.
func withDriver(t *testing.T, bed *testbed.Testbed) *disaster {
	t.Helper()
	d := withBusybox(t, bed)
	archive := filepath.Join(t.TempDir(), "driver.tar")
	images := map[string]*testimage.Image{driverImage: must(testimage.Program(t.Context(), "driver"))(t)}
	if err := errors.Join(testimage.WriteFile(archive, testimage.WriteOCI, images), bed.Load(t.Context(), archive)); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestResourceClaims runs the example of docs/devices.md with a DRA driver. The pod keeps its device over a kill of noded and
// a reboot. The driver's slice is deleted after the driver has ended.
func TestResourceClaims(t *testing.T) {
	t.Parallel()
	bed := newBedWith(t, testbed.Options{Name: "claims", Members: 1, Nodes: 1})
	d := withDriver(t, bed)
	example := strings.ReplaceAll(string(must(os.ReadFile("../examples/gpu.yaml"))(t)), "busybox:1.37", busyboxImage)
	d.on(testbed.Client, example, "wherry", "apply", "-f", "-")
	d.says(testbed.Client, "the DeviceClass does not exist", "sh", "-c", "wherry why deployment/transcoder; true")
	d.on(testbed.Client, podYAML("driver", "n1", driverImage, "args: [claims, n1, gpu]",
		"volumeMounts: [{name: registry, mountPath: /var/lib/kubelet/plugins_registry}, {name: cdi, mountPath: /var/run/cdi}]",
		"spec.volumes: [{name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry}}, "+
			"{name: cdi, hostPath: {path: /var/run/cdi, type: DirectoryOrCreate}}]")+`
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu.example.com}
`, "wherry", "apply", "-f", "-")
	d.says(testbed.Client, "Running", "wherry", "get", "pod", "driver")
	d.on(testbed.Client, `{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: n1},
		spec: {driver: dra.example.test, nodeName: n1, pool: {name: n1, resourceSliceCount: 1}, devices: [{name: gpu}]}}`,
		"wherry", "apply", "-f", "-")
	hasDevice := func() {
		t.Helper()
		d.says(testbed.Client, "1 for transcoder-", "wherry", "exec", "deployment/transcoder", "--", "sh", "-c",
			"echo $(head -c 1 /dev/gpu | wc -c) for $CLAIM")
	}
	hasDevice()
	if err := errors.Join(bed.Kill(t.Context(), "n1", testbed.Noded), bed.Start(t.Context(), "n1", testbed.Noded)); err != nil {
		t.Fatal(err)
	}
	hasDevice()
	d.says(testbed.Client, "restarts: 0", "wherry", "get", "pods", "-l", "app=transcoder", "-o",
		"jsonpath=restarts: {.items[0].status.containerStatuses[0].restartCount}")
	if err := errors.Join(bed.PowerOff(t.Context(), "n1"), bed.PowerOn(t.Context(), "n1")); err != nil {
		t.Fatal(err)
	}
	hasDevice() // the reboot has emptied /var/run/cdi

	d.on(testbed.Client, "", "wherry", "delete", "deployment", "transcoder")
	d.says(testbed.Client, "claims: []", "wherry", "get", "resourceclaims", "-o", "jsonpath=claims: {.items}")
	d.says("n1", "files: 0", "sh", "-c", "echo files: $(ls /var/run/cdi | wc -l)")
	d.on(testbed.Client, "", "wherry", "delete", "pod", "driver")
	d.says(testbed.Client, "slices: []", "wherry", "get", "resourceslices", "-o", "jsonpath=slices: {.items}")
}

// TestDeviceFilesAndCDI gives an unprivileged container a device file that the node's setting names, and a device that a
// plug-in passes by a CDI name. The hook of the CDI device finds the root file system as NVIDIA's hook does.
func TestDeviceFilesAndCDI(t *testing.T) {
	t.Parallel()
	bed := newBedWith(t, testbed.Options{Name: "devices", Members: 1, Nodes: 1,
		NodeConfig: "devices: {example.test/stick: {paths: [/run/serial/by-id/usb-*]}}\n"})
	d := withDriver(t, bed)
	d.on("n1", `
cdiVersion: 0.5.0
kind: example.test/gpu
devices:
- name: g0
  containerEdits:
    env: [GPU=from-cdi]
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}]
    hooks:
    - hookName: createContainer
      path: /bin/sh
      args: [sh, -c, 'field() { sed "s/.*$1\":\"\([^\"]*\).*/\1/"; }; cd "$(field bundle)" && echo hooked >"$(field ''root":{"path'' <config.json)/hook"']
`, "sh", "-c", "mkdir -p /etc/cdi && cat >/etc/cdi/gpu.yaml")
	d.on(testbed.Client, podYAML("plugin", "n1", driverImage, "args: [devices, example.test/gpu, g0]",
		"env: [{name: CDI_KIND, value: example.test/gpu}]", "volumeMounts: [{name: plugins, mountPath: /var/lib/kubelet/device-plugins}]",
		"spec.volumes: [{name: plugins, hostPath: {path: /var/lib/kubelet/device-plugins}}]")+
		podYAML("user", "", busyboxImage, "securityContext: {runAsUser: 1000}",
			`command: [sh, -c, "head -c 1 /dev/gpu0 >/run/serial/by-id/usb-a && echo $GPU $(cat /hook) && sleep 100000"]`,
			"resources: {limits: {example.test/stick: 1, example.test/gpu: 1}}"), "wherry", "apply", "-f", "-")
	d.says(testbed.Client, "Insufficient example.test/stick", "wherry", "describe", "pod", "user")
	d.on("n1", "", "sh", "-c", "mknod -m 660 /run/stick c 1 3 && chgrp 20 /run/stick && mkdir -p /run/serial/by-id && "+
		"ln -s /run/stick /run/serial/by-id/usb-a")
	d.says(testbed.Client, "from-cdi hooked", "wherry", "logs", "user")
	d.on("n1", "", "rm", "-r", "/run/serial")
	d.says(testbed.Client, `"example.test/stick":"0"`, "wherry", "get", "node", "n1", "-o", "jsonpath={.status.allocatable}")
}

// TestContainerOptions gives a container a device of the node, a ulimit and a stop signal, which an update cannot change.
func TestContainerOptions(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	const options = `{"main": {"devices": [{"hostPath": "/dev/zero", "path": "/dev/stick"}], "stopSignal": "SIGUSR1", ` +
		`"ulimits": {"nofile": {"soft": 123, "hard": 456}}}}`
	const limits = "echo $(ulimit -Sn) of $(ulimit -Hn)"
	pod := func(name string) string {
		text := podYAML(name, "n1", busyboxImage, "spec.restartPolicy: Never",
			`command: [sh, -c, "trap 'exit 42' USR1; head -c 3 /dev/stick | wc -c; `+limits+`; while :; do sleep 0.1; done"]`,
			"livenessProbe: {exec: {command: [test, '!', -e, /stop]}, periodSeconds: 1, timeoutSeconds: 300, failureThreshold: 1, "+
				"terminationGracePeriodSeconds: 300}")
		return strings.Replace(text, "  labels:", "  annotations: {wherry.dev/container-options: '"+options+"'}\n  labels:", 1)
	}
	apply(t, ns, pod("user"))
	says(t, "3\n123 of 456\n", "-n", ns, "logs", "user")
	if got := wherry(t, "-n", ns, "exec", "user", "--", "sh", "-c", limits); got != "123 of 456\n" {
		t.Errorf("an exec has the limits %q", got)
	}
	refused(t, "", []string{"-n", ns, "annotate", "pod", "user", "--overwrite", "wherry.dev/container-options={}"}, "create the pod again")
	_, _ = tryWherry(t, "", "-n", ns, "exec", "user", "--", "touch", "/stop") // the container may end before the exec does
	says(t, "42", "-n", ns, "get", "pod", "user", "-o", "jsonpath={.status.containerStatuses[0].state.terminated.exitCode}")
	wherry(t, "label", "namespace", ns, "pod-security.kubernetes.io/enforce=baseline")
	eventually(t, func() error { // the next member may not have the label yet
		_, err := tryWherry(t, pod("second"), "-n", ns, "create", "--dry-run=server", "-f", "-")
		if err == nil || !mentions("host devices")(err) {
			return errors.Join(errors.New("baseline has not refused the device"), err)
		}
		return nil
	})
}
