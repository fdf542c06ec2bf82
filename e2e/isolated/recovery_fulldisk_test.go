package isolated

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// criticalPod returns a pod that disk pressure neither evicts nor keeps from starting.
func criticalPod(name, script string, more ...string) string {
	return harness.PodYAML(name, "", harness.BusyboxImage, append(more, "command: [sh, -c, '"+script+"']",
		"spec.priorityClassName: system-node-critical",
		"spec.tolerations: [{key: node.kubernetes.io/disk-pressure, operator: Exists}]")...)
}

// criticalPodWithClaim returns a claim and its pod, which have the same name.
func criticalPodWithClaim(name string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, "+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}\n---\n", name) +
		criticalPod(name, "while sleep 1; do echo "+name+" lives; done", "volumeMounts: [{name: data, mountPath: /data}]",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+name+"}}]")
}

// fillDisk runs a program on a host that takes all free space, again and again. It returns when the disk is full.
func fillDisk(d *harness.Cluster, host string) (stop func()) {
	d.Helper()
	ctx, cancel := context.WithCancel(d.Context())
	d.On(host, "", "sh", "-c", ": >/var/hog; : >/run/hog; cat /dev/zero >>/var/hog; true")
	var group sync.WaitGroup
	group.Go(func() {
		_, _ = d.Within(ctx, host, "", "sh", "-c", "while [ -e /run/hog ]; do cat /dev/zero >>/var/hog 2>&-; sleep 0.1; done; rm /var/hog")
	})
	d.Cleanup(func() { cancel(); group.Wait() })
	return func() { d.On(host, "", "rm", "/run/hog"); group.Wait() }
}

// awaitDiskCondition waits until the condition DiskUnwritable of n1 begins with the text, and the node has the taint if the condition holds.
func awaitDiskCondition(d *harness.Cluster, want string) {
	d.Helper()
	harness.Eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), harness.Attempt)
		defer cancel()
		n, err := d.Kube.CoreV1().Nodes().Get(ctx, "n1", metav1.GetOptions{})
		if err != nil {
			return err
		}
		tainted := strings.Contains(fmt.Sprint(n.Spec.Taints), "wherry.dev/disk-unwritable")
		for _, c := range n.Status.Conditions {
			if c.Type == "DiskUnwritable" && strings.HasPrefix(c.Reason+": "+c.Message, want) &&
				tainted == (c.Status == corev1.ConditionTrue) {
				return nil
			}
		}
		return fmt.Errorf("want %q, have %+v and %v", want, n.Status.Conditions, n.Spec.Taints)
	})
}

// TestFullAndFailingDisk lets a program of the host fill the disks of the only member and of a node. Both daemons restart, and
// everything that frees space works. Then the node's files are damaged, and its file system becomes read-only.
func TestFullAndFailingDisk(t *testing.T) {
	t.Parallel()
	d := harness.WithBusybox(t, harness.NewBedWith(t, testbed.Options{Name: "full", Members: 1, Nodes: 1, Disk: 128 << 20}))
	wherry := func(args ...string) string {
		t.Helper()
		return d.On(testbed.Client, "", append([]string{"wherry"}, args...)...)
	}
	awaitExec := func(pod string) {
		t.Helper()
		d.Soon(testbed.Client, "", "wherry", "exec", pod, "--", "true")
	}
	says := func(want string, args ...string) {
		t.Helper()
		d.Says(testbed.Client, want, append([]string{"wherry"}, args...)...)
	}
	restart := func(host, meanwhile string) {
		t.Helper()
		if err := d.Bed.Kill(t.Context(), host, ""); err != nil {
			t.Fatal(err)
		}
		d.On(host, "", "sh", "-ec", meanwhile)
		d.Start(host)
	}
	spare := filepath.Join(t.TempDir(), "spare.tar")
	image, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "file", Body: make([]byte, 1<<20)}}}})
	if err == nil {
		err = testimage.WriteFile(spare, testimage.WriteOCI, map[string]*testimage.Image{"example.test/spare:1": image})
	}
	if err == nil {
		err = d.Bed.Load(t.Context(), spare)
	}
	if err != nil {
		t.Fatal(err)
	}
	d.On(testbed.Client, criticalPodWithClaim("kept")+criticalPodWithClaim("gone")+
		criticalPod("job", "until [ -e /dev/shm/end ]; do sleep 0.2; done; exit 7", "spec.restartPolicy: Never"),
		"wherry", "apply", "-f", "-")
	for _, pod := range []string{"kept", "gone", "job"} {
		awaitExec(pod)
	}
	wherry("exec", "kept", "--", "sh", "-c", "echo before >/data/file")
	// A node with a full disk removes an empty volume from its trash by itself, and would leave nothing to purge.
	wherry("exec", "gone", "--", "sh", "-c", "echo unwanted >/data/file && sync /data/file /data")
	awaitDiskCondition(d, "DiskWritable")

	stopMember, stopNode := fillDisk(d, "c1"), fillDisk(d, "n1")
	d.Says(testbed.Client, "member c1: MemberDiskFull", "sh", "-c", "! wherry status")
	maps, i := d.Kube.CoreV1().ConfigMaps("default"), 0
	harness.Eventually(t, func() error { // uses up the log's current segment
		i++
		_, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("big", i)},
			Data: map[string]string{"a": strings.Repeat("x", 900_000)}}, metav1.CreateOptions{})
		if err != nil && strings.Contains(err.Error(), "/var/lib/wherry/controld/member/raft), is full") {
			return nil
		}
		return fmt.Errorf("ConfigMap %d: %v", i, err)
	})
	restart("c1", "true")
	harness.Eventually(t, func() error {
		if _, err := d.Try(testbed.Client, "", "wherry", "get", "--raw", "/readyz"); !strings.Contains(fmt.Sprint(err), "[-]disk failed") {
			return fmt.Errorf("/readyz on a full disk: %v", err)
		}
		return nil
	})
	awaitDiskCondition(d, "DiskFull: the file system of /var/lib/wherry/noded is full")
	restart("n1", "test ! -e /var/lib/wherry/noded/reserve")

	awaitExec("kept")
	wherry("exec", "kept", "--", "sh", "-c", "head -c 8000000 /dev/zero >/data/more && sync /data/more /data/file")
	d.On("n1", "", "sh", "-c", "touch /proc/$(pgrep -of '^sh -c until')/root/dev/shm/end")
	says("Failed 7", "get", "pod", "job", "-o", "jsonpath={.status.phase} {.status.containerStatuses[0].state.terminated.exitCode}")
	d.On("n1", "", "sh", "-c", "kill -9 $(pgrep -of '^sh -c while sleep 1; do echo gone')")
	says("1 true", "get", "pod", "gone", "-o", "jsonpath={.status.containerStatuses[0]['restartCount', 'ready']}")
	wherry("delete", "--ignore-not-found", "configmap/big1", "pod/job", "pod/gone", "pvc/gone")
	says("deleted", "volume", "list")
	wherry("volume", "purge", "gone")
	wherry("image", "remove", "example.test/spare:1")
	says("0", "get", "pod", "kept", "-o", "jsonpath={.status.containerStatuses[0].restartCount}")

	stopMember()
	stopNode()
	says("ok", "get", "--raw", "/readyz")
	awaitDiskCondition(d, "DiskWritable")
	d.On("n1", "", "test", "-s", "/var/lib/wherry/noded/reserve/space")
	d.Wherry(criticalPod("after", "true", "spec.restartPolicy: Never"), "apply", "-f", "-")
	says("Succeeded", "get", "pod", "after", "-o", "jsonpath={.status.phase}")
	if out := wherry("image", "list"); strings.Contains(out, "spare") {
		t.Errorf("the removed image is back:\n%s", out)
	}

	// All of these files can be made again. The container whose record is lost must not run twice.
	restart("n1", `cd /var/lib/wherry/noded
		for f in checkpoint tokens devices.json volume-dir.json images/index.json pods/*/status runtime/*/containers/*/container.json; do
			echo damaged >$f
		done`)
	says("1 true", "get", "pod", "kept", "-o", "jsonpath={.status.containerStatuses[0]['restartCount', 'ready']}")
	d.Soon("n1", "", "sh", "-c", "pgrep -fc '^sh -c while sleep' | grep -x 1")
	d.Soon("n1", "", "sh", "-c", "cd /var/lib/wherry/noded && grep -x damaged checkpoint *.json images/index.json; test $? = 1")

	d.On("n1", "", "sh", "-c", "sync -f /var/lib/wherry; "+
		"echo test >/sys/fs/ext4/$(basename $(findmnt -nvo SOURCE /var/lib/wherry))/trigger_fs_error")
	awaitDiskCondition(d, "ReadOnlyFileSystem: the file system of /var/lib/wherry/noded accepts no writes")
	if err := d.Bed.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := d.Bed.PowerOn(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	awaitDiskCondition(d, "DiskWritable")
	d.Has("kept", "before")
	says("8000000", "exec", "kept", "--", "wc", "-c", "/data/more")
}
