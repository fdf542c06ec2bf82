package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// criticalPod returns a pod that disk pressure neither evicts nor keeps from starting.
func criticalPod(name, script string, more ...string) string {
	return podYAML(name, "", busyboxImage, append(more, "command: [sh, -c, '"+script+"']", "spec.priorityClassName: system-node-critical",
		"spec.tolerations: [{key: node.kubernetes.io/disk-pressure, operator: Exists}]")...)
}

// criticalPodWithClaim returns a claim and its pod, which have the same name.
func criticalPodWithClaim(name string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, "+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}\n---\n", name) +
		criticalPod(name, "while sleep 1; do echo "+name+" lives; done", "volumeMounts: [{name: data, mountPath: /data}]",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+name+"}}]")
}

// hog runs a program on a host that takes all free space, again and again. It returns when the disk is full.
func (d *disaster) hog(host string) (stop func()) {
	d.Helper()
	ctx, cancel := context.WithCancel(d.Context())
	d.on(host, "", "sh", "-c", ": >/var/hog; : >/run/hog; cat /dev/zero >>/var/hog; true")
	var group sync.WaitGroup
	group.Go(func() {
		_, _ = d.within(ctx, host, "", "sh", "-c", "while [ -e /run/hog ]; do cat /dev/zero >>/var/hog 2>&-; sleep 0.1; done; rm /var/hog")
	})
	d.Cleanup(func() { cancel(); group.Wait() })
	return func() { d.on(host, "", "rm", "/run/hog"); group.Wait() }
}

// diskIs waits until the condition DiskUnwritable of n1 begins with the text, and the node has the taint if the condition holds.
func (d *disaster) diskIs(want string) {
	d.Helper()
	eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), attempt)
		defer cancel()
		n, err := d.kube.CoreV1().Nodes().Get(ctx, "n1", metav1.GetOptions{})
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
	d := withBusybox(t, newBedWith(t, testbed.Options{Name: "full", Members: 1, Nodes: 1, Disk: 128 << 20}))
	wherry := func(args ...string) string {
		t.Helper()
		return d.on(testbed.Client, "", append([]string{"wherry"}, args...)...)
	}
	awaitExec := func(pod string) {
		t.Helper()
		d.soon(testbed.Client, "", "wherry", "exec", pod, "--", "true")
	}
	says := func(want string, args ...string) {
		t.Helper()
		d.says(testbed.Client, want, append([]string{"wherry"}, args...)...)
	}
	restart := func(host, meanwhile string) {
		t.Helper()
		if err := d.bed.Kill(t.Context(), host, ""); err != nil {
			t.Fatal(err)
		}
		d.on(host, "", "sh", "-ec", meanwhile)
		d.start(host)
	}
	spare := filepath.Join(t.TempDir(), "spare.tar")
	image, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "file", Body: make([]byte, 1<<20)}}}})
	if err == nil {
		err = testimage.WriteFile(spare, testimage.WriteOCI, map[string]*testimage.Image{"example.test/spare:1": image})
	}
	if err == nil {
		err = d.bed.Load(t.Context(), spare)
	}
	if err != nil {
		t.Fatal(err)
	}
	d.on(testbed.Client, criticalPodWithClaim("kept")+criticalPodWithClaim("gone")+
		criticalPod("job", "until [ -e /dev/shm/end ]; do sleep 0.2; done; exit 7", "spec.restartPolicy: Never"),
		"wherry", "apply", "-f", "-")
	for _, pod := range []string{"kept", "gone", "job"} {
		awaitExec(pod)
	}
	wherry("exec", "kept", "--", "sh", "-c", "echo before >/data/file")
	d.diskIs("DiskWritable")

	stopMember, stopNode := d.hog("c1"), d.hog("n1")
	d.says(testbed.Client, "member c1: MemberDiskFull", "sh", "-c", "! wherry status")
	maps, i := d.kube.CoreV1().ConfigMaps("default"), 0
	eventually(t, func() error { // uses up the log's current segment
		i++
		_, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("big", i)},
			Data: map[string]string{"a": strings.Repeat("x", 900_000)}}, metav1.CreateOptions{})
		if err != nil && strings.Contains(err.Error(), "/var/lib/wherry/controld/member/raft), is full") {
			return nil
		}
		return fmt.Errorf("ConfigMap %d: %v", i, err)
	})
	restart("c1", "true")
	eventually(t, func() error {
		if _, err := d.try(testbed.Client, "", "wherry", "get", "--raw", "/readyz"); !strings.Contains(fmt.Sprint(err), "[-]disk failed") {
			return fmt.Errorf("/readyz on a full disk: %v", err)
		}
		return nil
	})
	d.diskIs("DiskFull: the file system of /var/lib/wherry/noded is full")
	restart("n1", "test ! -e /var/lib/wherry/noded/reserve")

	awaitExec("kept")
	wherry("exec", "kept", "--", "sh", "-c", "head -c 8000000 /dev/zero >/data/more && sync /data/more /data/file")
	d.on("n1", "", "sh", "-c", "touch /proc/$(pgrep -of '^sh -c until')/root/dev/shm/end")
	says("Failed 7", "get", "pod", "job", "-o", "jsonpath={.status.phase} {.status.containerStatuses[0].state.terminated.exitCode}")
	d.on("n1", "", "sh", "-c", "kill -9 $(pgrep -of '^sh -c while sleep 1; do echo gone')")
	says("1 true", "get", "pod", "gone", "-o", "jsonpath={.status.containerStatuses[0]['restartCount', 'ready']}")
	wherry("delete", "--ignore-not-found", "configmap/big1", "pod/job", "pod/gone", "pvc/gone")
	says("deleted", "volume", "list")
	wherry("volume", "purge", "gone")
	wherry("image", "remove", "example.test/spare:1")
	says("0", "get", "pod", "kept", "-o", "jsonpath={.status.containerStatuses[0].restartCount}")

	stopMember()
	stopNode()
	says("ok", "get", "--raw", "/readyz")
	d.diskIs("DiskWritable")
	d.on("n1", "", "test", "-s", "/var/lib/wherry/noded/reserve/space")
	d.wherry(criticalPod("after", "true", "spec.restartPolicy: Never"), "apply", "-f", "-")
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
	d.soon("n1", "", "sh", "-c", "pgrep -fc '^sh -c while sleep' | grep -x 1")
	d.soon("n1", "", "sh", "-c", "cd /var/lib/wherry/noded && grep -x damaged checkpoint *.json images/index.json; test $? = 1")

	d.on("n1", "", "sh", "-c", "sync -f /var/lib/wherry; "+
		"echo test >/sys/fs/ext4/$(basename $(findmnt -nvo SOURCE /var/lib/wherry))/trigger_fs_error")
	d.diskIs("ReadOnlyFileSystem: the file system of /var/lib/wherry/noded accepts no writes")
	if err := d.bed.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := d.bed.PowerOn(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	d.diskIs("DiskWritable")
	d.has("kept", "before")
	says("8000000", "exec", "kept", "--", "wc", "-c", "/data/more")
}
