package isolated

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// withDriver loads busybox and the image of the drivers.
func withDriver(t *testing.T, bed *testbed.Testbed) *harness.Cluster {
	t.Helper()
	d := harness.WithBusybox(t, bed)
	archive := filepath.Join(t.TempDir(), "driver.tar")
	images := map[string]*testimage.Image{fixture.DriverImage: harness.Must(testimage.Program("driver"))(t)}
	if err := errors.Join(testimage.WriteFile(archive, testimage.WriteOCI, images), bed.Load(t.Context(), archive)); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestResourceClaims runs the example of docs/guides/devices.md with a DRA driver. The pod keeps its device over a kill of noded and
// a reboot. The driver's slice is deleted after the driver has ended.
func TestResourceClaims(t *testing.T) {
	t.Parallel()
	bed := harness.NewBedWith(t, testbed.Options{Name: "claims", Members: 1, Nodes: 1})
	d := withDriver(t, bed)
	example := strings.ReplaceAll(string(harness.Must(os.ReadFile("../../examples/gpu.yaml"))(t)), "busybox:1.37", harness.BusyboxImage)
	d.On(testbed.Client, example, "wherry", "apply", "-f", "-")
	d.Says(testbed.Client, "the DeviceClass does not exist", "sh", "-c", "wherry why deployment/transcoder; true")
	d.On(testbed.Client, harness.PodYAML("driver", "n1", fixture.DriverImage, "args: [claims, n1, gpu]",
		"volumeMounts: [{name: registry, mountPath: /var/lib/kubelet/plugins_registry}, {name: cdi, mountPath: /var/run/cdi}]",
		"spec.volumes: [{name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry}}, "+
			"{name: cdi, hostPath: {path: /var/run/cdi, type: DirectoryOrCreate}}]")+`
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu.example.com}
`, "wherry", "apply", "-f", "-")
	d.Says(testbed.Client, "Running", "wherry", "get", "pod", "driver")
	d.On(testbed.Client, `{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: n1},
		spec: {driver: dra.example.test, nodeName: n1, pool: {name: n1, resourceSliceCount: 1}, devices: [{name: gpu}]}}`,
		"wherry", "apply", "-f", "-")
	hasDevice := func() {
		t.Helper()
		d.Says(testbed.Client, "1 for transcoder-", "wherry", "exec", "deployment/transcoder", "--", "sh", "-c",
			"echo $(head -c 1 /dev/gpu | wc -c) for $CLAIM")
	}
	hasDevice()
	if err := errors.Join(bed.Kill(t.Context(), "n1", testbed.Noded), bed.Start(t.Context(), "n1", testbed.Noded)); err != nil {
		t.Fatal(err)
	}
	hasDevice()
	d.Says(testbed.Client, "restarts: 0", "wherry", "get", "pods", "-l", "app=transcoder", "-o",
		"jsonpath=restarts: {.items[0].status.containerStatuses[0].restartCount}")
	if err := errors.Join(bed.PowerOff(t.Context(), "n1"), bed.PowerOn(t.Context(), "n1")); err != nil {
		t.Fatal(err)
	}
	hasDevice() // the reboot has emptied /var/run/cdi

	d.On(testbed.Client, "", "wherry", "delete", "deployment", "transcoder")
	d.Says(testbed.Client, "claims: []", "wherry", "get", "resourceclaims", "-o", "jsonpath=claims: {.items}")
	d.Says("n1", "files: 0", "sh", "-c", "echo files: $(ls /var/run/cdi | wc -l)")
	d.On(testbed.Client, "", "wherry", "delete", "pod", "driver")
	d.Says(testbed.Client, "slices: []", "wherry", "get", "resourceslices", "-o", "jsonpath=slices: {.items}")
}

// TestDeviceFilesAndCDI gives an unprivileged container a device file that the node's setting names, and a device that a
// plug-in passes by a CDI name. The hook of the CDI device finds the root file system as NVIDIA's hook does.
func TestDeviceFilesAndCDI(t *testing.T) {
	t.Parallel()
	bed := harness.NewBedWith(t, testbed.Options{Name: "devices", Members: 1, Nodes: 1,
		NodeConfig: "devices: {example.test/stick: {paths: [/run/serial/by-id/usb-*]}}\n"})
	d := withDriver(t, bed)
	d.On("n1", `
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
	d.On(testbed.Client, harness.PodYAML("plugin", "n1", fixture.DriverImage, "args: [devices, example.test/gpu, g0]",
		"env: [{name: CDI_KIND, value: example.test/gpu}]", "volumeMounts: [{name: plugins, mountPath: /var/lib/kubelet/device-plugins}]",
		"spec.volumes: [{name: plugins, hostPath: {path: /var/lib/kubelet/device-plugins}}]")+
		harness.PodYAML("user", "", harness.BusyboxImage, "securityContext: {runAsUser: 1000}",
			`command: [sh, -c, "head -c 1 /dev/gpu0 >/run/serial/by-id/usb-a && echo $GPU $(cat /hook) && sleep 100000"]`,
			"resources: {limits: {example.test/stick: 1, example.test/gpu: 1}}"), "wherry", "apply", "-f", "-")
	d.Says(testbed.Client, "Insufficient example.test/stick", "wherry", "describe", "pod", "user")
	d.On("n1", "", "sh", "-c", "mknod -m 660 /run/stick c 1 3 && chgrp 20 /run/stick && mkdir -p /run/serial/by-id && "+
		"ln -s /run/stick /run/serial/by-id/usb-a")
	d.Says(testbed.Client, "from-cdi hooked", "wherry", "logs", "user")
	d.On("n1", "", "rm", "-r", "/run/serial")
	d.Says(testbed.Client, `"example.test/stick":"0"`, "wherry", "get", "node", "n1", "-o", "jsonpath={.status.allocatable}")
}
