package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// csiDriverYAML returns the manifests of the test driver and of its class "directories". initContainer may be empty.
func csiDriverYAML(ns, image, initContainer string) string {
	return `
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
subjects: [{kind: ServiceAccount, name: default, namespace: ` + ns + `}]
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
      initContainers: [` + initContainer + `]
      containers:
      - name: driver
        image: ` + image + `
        args: [volumes, $(NODE), /data]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        securityContext: {privileged: true}
        volumeMounts: [{name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}, {name: data, mountPath: /data}]
      volumes:
      - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
      - {name: data, hostPath: {path: /var/lib/directories, type: DirectoryOrCreate}}
---`
}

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
	apply(t, ns, csiDriverYAML(ns, registryHost+"/csi-driver:1", "")+`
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

// csiUse is a pod's use of a volume of the test driver, with the paths on its node.
type csiUse struct{ handle, podDir, target, staging string }

// csiUseOf returns the use of the claim that has the name of its pod.
func (d *disaster) csiUseOf(name string) csiUse {
	pod := must(d.kube.CoreV1().Pods("default").Get(d.Context(), name, metav1.GetOptions{}))(d.T)
	claim := must(d.kube.CoreV1().PersistentVolumeClaims("default").Get(d.Context(), name, metav1.GetOptions{}))(d.T)
	handle := claim.Spec.VolumeName
	podDir := "/var/lib/kubelet/pods/" + string(pod.UID)
	return csiUse{
		handle:  handle,
		podDir:  podDir,
		target:  podDir + "/volumes/kubernetes.io~csi/" + handle + "/mount",
		staging: fmt.Sprintf("/var/lib/kubelet/plugins/kubernetes.io/csi/directory.csi.test/%x/globalmount", sha256.Sum256([]byte(handle))),
	}
}

// TestCSIVolumesThroughAPowerCut deletes two of three pods while their node is off, one of them by force. The driver returns later than
// the node, and is then told to unpublish and unstage the volumes of these two pods.
func TestCSIVolumesThroughAPowerCut(t *testing.T) {
	d := withBusybox(t, ownBed(t, "csi-power", 1, 1, ""))
	const image = "example.test/csi-driver:1"
	archive := filepath.Join(t.TempDir(), "driver.tar")
	driver := must(testimage.Program(t.Context(), "driver"))(t)
	d.check(testimage.WriteFile(archive, testimage.WriteOCI, map[string]*testimage.Image{image: driver}))
	d.check(d.bed.Load(t.Context(), archive))
	const hold = "/var/lib/directories/hold" // the driver does not start while this file exists
	manifests := csiDriverYAML("default", image, `{name: wait, image: "`+busyboxImage+`", volumeMounts: [{name: data, mountPath: /data}], `+
		`command: [sh, -c, "while [ -e /data/hold ]; do sleep 1; done"]}`)
	for _, name := range []string{"running", "deleted", "forced"} {
		manifests += `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ` + name + `}
spec: {storageClassName: directories, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
` + podYAML(name, "n1", busyboxImage,
			`command: [sh, -c, "echo start >>/data/file && sleep 100000"]`,
			"volumeMounts: [{name: data, mountPath: /data}]",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+name+"}}]")
	}
	d.wherry(manifests, "apply", "-f", "-")
	d.wherry("", "wait", "--for=condition=Ready", "--timeout=5m", "pod/running", "pod/deleted", "pod/forced")
	running := d.csiUseOf("running")
	ended := []csiUse{d.csiUseOf("deleted"), d.csiUseOf("forced")}
	for _, use := range append([]csiUse{running}, ended...) {
		d.says("n1", "start", "cat", use.staging+"/file")
	}

	d.on("n1", "", "touch", hold)
	d.check(d.bed.PowerOff(t.Context(), "n1"))
	d.wherry("", "delete", "pod", "deleted", "--wait=false")
	d.wherry("", "delete", "pod", "forced", "--force", "--grace-period=0")
	d.check(d.bed.PowerOn(t.Context(), "n1"))

	for _, use := range ended {
		eventually(t, func() error {
			log, err := os.ReadFile(d.bed.LogFile("n1", testbed.Noded))
			if want := `unmount volume \"` + use.handle + `\": driver name`; err == nil && !strings.Contains(string(log), want) {
				err = fmt.Errorf("noded has not logged %s", want)
			}
			return err
		})
		d.on("n1", "", "test", "-d", use.target, "-a", "-d", use.staging)
	}
	d.wherry("", "get", "pod", "deleted")

	d.on("n1", "", "rm", hold)
	d.wherry("", "wait", "--for=delete", "--timeout=5m", "pod/deleted")
	d.says("n1", "start\nstart\n", "cat", running.target+"/file")
	for _, use := range ended {
		d.soon("n1", "", "test", "!", "-e", use.podDir, "-a", "!", "-e", path.Dir(use.staging))
		d.says("n1", "start", "cat", "/var/lib/directories/"+use.handle+"/file")
		d.says(testbed.Client, "unstage "+use.handle, "wherry", "logs", "daemonset/driver", "-c", "driver")
	}
	calls := strings.Split(d.on(testbed.Client, "", "wherry", "logs", "daemonset/driver", "-c", "driver"), "\n")
	for _, use := range ended {
		unpublish := slices.Index(calls, "unpublish "+use.handle+" "+use.target)
		if unstage := slices.Index(calls, "unstage "+use.handle+" "+use.staging); unpublish < 0 || unstage < unpublish {
			t.Errorf("the driver has logged %q, want it to unpublish and then unstage %+v", calls, use)
		}
	}
	if slices.ContainsFunc(calls, func(call string) bool { return strings.Contains(call, running.handle) }) {
		t.Errorf("the driver has logged %q, want no teardown of %s", calls, running.handle)
	}
}
