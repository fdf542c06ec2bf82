package e2e

import (
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestCSIDriver runs a CSI driver as a DaemonSet. A claim of its class gets a volume when a pod uses it; the volume is attached,
// mounted, grown, limits the number of pods on its node, and is deleted with its claim.
func TestCSIDriver(t *testing.T) {
	t.Parallel()
	if err := suite.registry.Push("csi-driver:1", must(testimage.Program(t.Context(), "driver"))(t)); err != nil {
		t.Fatal(err)
	}
	ns := namespace(t)
	t.Cleanup(func() {
		cleanUp(t, "", "delete", "storageclass/directories", "csidriver/directory.csi.test", "clusterrolebinding/csi-test")
	})
	apply(t, ns, `
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: directory.csi.test}
spec: {attachRequired: true, podInfoOnMount: true, fsGroupPolicy: File, volumeLifecycleModes: [Persistent, Ephemeral]}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: directories}
provisioner: directory.csi.test
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: csi-test}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: `+ns+`}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: driver}
spec:
  selector: {matchLabels: {app: driver}}
  template:
    metadata: {labels: {app: driver}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: driver
        image: `+registryHost+`/csi-driver:1
        args: [volumes, $(NODE), /data]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        securityContext: {privileged: true}
        volumeMounts: [{name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}, {name: data, mountPath: /data}]
      volumes:
      - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
      - {name: data, hostPath: {path: /var/lib/directories, type: DirectoryOrCreate}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: directories, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`)
	says(t, "directory.csi.test", "get", "csinode", "n1", "-o", "jsonpath={.spec.drivers[*].name}")
	user := func(name, claim, command string) string {
		return podYAML(name, "", busyboxImage,
			`command: [sh, -c, "`+command+` && sleep 100000"]`,
			"volumeMounts: [{name: data, mountPath: /data}]",
			"spec.nodeSelector: {kubernetes.io/hostname: n1}",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+claim+"}}]")
	}
	apply(t, ns, user("one", "data", "echo kept > /data/file"))
	awaitReady(t, ns, "one")
	says(t, "directory.csi.test n1 true", "get", "volumeattachments", "-o",
		`jsonpath={range .items[*]}{.spec.attacher} {.spec.nodeName} {.status.attached}{"\n"}{end}`)
	wherry(t, "-n", ns, "patch", "pvc", "data", "-p", `{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}`)
	says(t, "2Gi", "-n", ns, "get", "pvc", "data", "-o", "jsonpath={.status.capacity.storage}")
	apply(t, ns, `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: more}
spec: {storageClassName: directories, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
`+user("many", "more", "true"))
	says(t, "1 node(s) exceed max volume count", "-n", ns, "get", "pod", "many", "-o",
		`jsonpath={.status.conditions[?(@.type=="PodScheduled")].message}`)
	wherry(t, "-n", ns, "delete", "pod", "one", "many")
	apply(t, ns, user("two", "data", "grep kept /data/file"))
	awaitReady(t, ns, "two")
	volume := wherry(t, "-n", ns, "get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}")
	attachment := wherry(t, "get", "volumeattachments", "-o",
		`jsonpath={.items[?(@.spec.source.persistentVolumeName=="`+volume+`")].metadata.name}`)
	wherry(t, "-n", ns, "delete", "pod", "two")
	wherry(t, "wait", "--for=delete", "volumeattachment/"+attachment, "--timeout=5m")
	wherry(t, "-n", ns, "delete", "pvc", "data", "more")
	wherry(t, "wait", "--for=delete", "pv/"+volume, "--timeout=5m")
}
