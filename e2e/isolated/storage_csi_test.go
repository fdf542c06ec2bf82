package isolated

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

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// csiUse is a pod's use of a volume of the test driver, with the paths on its node.
type csiUse struct{ handle, podDir, target, staging string }

// csiUseOf returns the use of the claim that has the name of its pod.
func csiUseOf(d *harness.Cluster, name string) csiUse {
	pod := harness.Must(d.Kube.CoreV1().Pods("default").Get(d.Context(), name, metav1.GetOptions{}))(d.T)
	claim := harness.Must(d.Kube.CoreV1().PersistentVolumeClaims("default").Get(d.Context(), name, metav1.GetOptions{}))(d.T)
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
	d := harness.WithBusybox(t, harness.OwnBed(t, "csi-power", 1, 1, ""))
	const image = "example.test/csi-driver:1"
	archive := filepath.Join(t.TempDir(), "driver.tar")
	driver := harness.Must(testimage.Program("driver"))(t)
	d.Check(testimage.WriteFile(archive, testimage.WriteOCI, map[string]*testimage.Image{image: driver}))
	d.Check(d.Bed.Load(t.Context(), archive))
	const hold = "/var/lib/directories/hold" // the driver does not start while this file exists
	manifests := fixture.CSIDriverYAML("default", image, `{name: wait, image: "`+harness.BusyboxImage+
		`", volumeMounts: [{name: data, mountPath: /data}], `+
		`command: [sh, -c, "while [ -e /data/hold ]; do sleep 1; done"]}`)
	for _, name := range []string{"running", "deleted", "forced"} {
		manifests += `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ` + name + `}
spec: {storageClassName: directories, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
` + harness.PodYAML(name, "n1", harness.BusyboxImage,
			`command: [sh, -c, "echo start >>/data/file && sleep 100000"]`,
			"volumeMounts: [{name: data, mountPath: /data}]",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+name+"}}]")
	}
	d.Wherry(manifests, "apply", "-f", "-")
	d.Wherry("", "wait", "--for=condition=Ready", "--timeout=5m", "pod/running", "pod/deleted", "pod/forced")
	running := csiUseOf(d, "running")
	ended := []csiUse{csiUseOf(d, "deleted"), csiUseOf(d, "forced")}
	for _, use := range append([]csiUse{running}, ended...) {
		d.Says("n1", "start", "cat", use.staging+"/file")
	}

	d.On("n1", "", "touch", hold)
	d.Check(d.Bed.PowerOff(t.Context(), "n1"))
	d.Wherry("", "delete", "pod", "deleted", "--wait=false")
	d.Wherry("", "delete", "pod", "forced", "--force", "--grace-period=0")
	d.Check(d.Bed.PowerOn(t.Context(), "n1"))

	for _, use := range ended {
		harness.Eventually(t, func() error {
			log, err := os.ReadFile(d.Bed.LogFile("n1", testbed.Noded))
			if want := `unmount volume \"` + use.handle + `\": driver name`; err == nil && !strings.Contains(string(log), want) {
				err = fmt.Errorf("noded has not logged %s", want)
			}
			return err
		})
		d.On("n1", "", "test", "-d", use.target, "-a", "-d", use.staging)
	}
	d.Wherry("", "get", "pod", "deleted")

	d.On("n1", "", "rm", hold)
	d.Wherry("", "wait", "--for=delete", "--timeout=5m", "pod/deleted")
	d.Says("n1", "start\nstart\n", "cat", running.target+"/file")
	for _, use := range ended {
		d.Soon("n1", "", "test", "!", "-e", use.podDir, "-a", "!", "-e", path.Dir(use.staging))
		d.Says("n1", "start", "cat", "/var/lib/directories/"+use.handle+"/file")
		d.Says(testbed.Client, "unstage "+use.handle, "wherry", "logs", "daemonset/driver", "-c", "driver")
	}
	calls := strings.Split(d.On(testbed.Client, "", "wherry", "logs", "daemonset/driver", "-c", "driver"), "\n")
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
