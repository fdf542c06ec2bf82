package shared

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestCSIDriver runs a CSI driver as a DaemonSet. A claim of its class gets a volume when a pod uses it; the volume is attached,
// mounted, grown, limits the number of pods on its node, and is deleted with its claim.
func TestCSIDriver(t *testing.T) {
	t.Parallel()
	if err := harness.Shared.Registry.Push("csi-driver:1", harness.Must(testimage.Program("driver"))(t)); err != nil {
		t.Fatal(err)
	}
	ns := harness.Namespace(t)
	t.Cleanup(func() {
		harness.CleanUp(t, "", "delete", "storageclass/directories", "csidriver/directory.csi.test", "clusterrolebinding/csi-test")
	})
	harness.Apply(t, ns, fixture.CSIDriverYAML(ns, harness.RegistryHost+"/csi-driver:1", "")+`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: directories, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`)
	harness.Says(t, "directory.csi.test", "get", "csinode", "n1", "-o", "jsonpath={.spec.drivers[*].name}")
	user := func(name, claim, command string) string {
		return harness.PodYAML(name, "", harness.BusyboxImage,
			`command: [sh, -c, "`+command+` && sleep 100000"]`,
			"volumeMounts: [{name: data, mountPath: /data}]",
			"spec.nodeSelector: {kubernetes.io/hostname: n1}",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+claim+"}}]")
	}
	harness.Apply(t, ns, user("one", "data", "echo kept > /data/file"))
	harness.AwaitReady(t, ns, "one")
	harness.Says(t, "directory.csi.test n1 true", "get", "volumeattachments", "-o",
		`jsonpath={range .items[*]}{.spec.attacher} {.spec.nodeName} {.status.attached}{"\n"}{end}`)
	harness.Wherry(t, "-n", ns, "patch", "pvc", "data", "-p", `{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}`)
	harness.Says(t, "2Gi", "-n", ns, "get", "pvc", "data", "-o", "jsonpath={.status.capacity.storage}")
	harness.Apply(t, ns, `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: more}
spec: {storageClassName: directories, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
`+user("many", "more", "true"))
	harness.Says(t, "1 node(s) exceed max volume count", "-n", ns, "get", "pod", "many", "-o",
		`jsonpath={.status.conditions[?(@.type=="PodScheduled")].message}`)
	harness.Wherry(t, "-n", ns, "delete", "pod", "one", "many")
	harness.Apply(t, ns, user("two", "data", "grep kept /data/file"))
	harness.AwaitReady(t, ns, "two")
	volume := harness.Wherry(t, "-n", ns, "get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}")
	attachment := harness.Wherry(t, "get", "volumeattachments", "-o",
		`jsonpath={.items[?(@.spec.source.persistentVolumeName=="`+volume+`")].metadata.name}`)
	harness.Wherry(t, "-n", ns, "delete", "pod", "two")
	harness.Wherry(t, "wait", "--for=delete", "volumeattachment/"+attachment, "--timeout=5m")
	harness.Wherry(t, "-n", ns, "delete", "pvc", "data", "more")
	harness.Wherry(t, "wait", "--for=delete", "pv/"+volume, "--timeout=5m")
}
