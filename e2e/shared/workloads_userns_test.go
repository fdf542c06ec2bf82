package shared

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestUserNamespaces runs two pods with hostUsers: false and all privileges beside a pod with the node's users. Only the
// last reaches the node, and neither of the two reaches the other.
func TestUserNamespaces(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	pod := func(name string, hostUsers bool, more ...string) string {
		return harness.PodYAML(name, "n1", harness.BusyboxImage, append(more, "command: [sh, -c, 'sleep 100000; : "+ns+"/"+name+"']",
			"securityContext: {privileged: true}",
			fmt.Sprint("spec.hostUsers: ", hostUsers), "spec.securityContext: {fsGroup: 200}",
			"spec.volumes: [{name: node, hostPath: {path: /var/lib/wherry/"+ns+", type: DirectoryOrCreate}}, {name: disk, emptyDir: {}}, "+
				"{name: memory, emptyDir: {medium: Memory}}, {name: secret, secret: {secretName: s, defaultMode: 0400}}, "+
				"{name: image, image: {reference: "+harness.BusyboxImage+"}}]",
			"volumeMounts: [{name: node, mountPath: /node, readOnly: true}, {name: disk, mountPath: /disk}, "+
				"{name: memory, mountPath: /memory, subPath: a/b}, {name: secret, mountPath: /secret}, "+
				"{name: image, mountPath: /image}]")...)
	}
	harness.Wherry(t, "-n", ns, "create", "secret", "generic", "s", "--from-literal=key=value")
	harness.Apply(t, ns, pod("host", true)+pod("one", false)+pod("two", false, "spec.shareProcessNamespace: true"))
	harness.AwaitReady(t, ns, "host", "one", "two")
	sh := func(pod, script string) string {
		t.Helper()
		return strings.Join(strings.Fields(harness.Wherry(t, "-n", ns, "exec", pod, "--", "sh", "-c", script)), " ")
	}
	const look = `echo x >/dev/stdout; : >/disk/new; : >/memory/new; : >/new; cat /secret/key; echo; ` +
		`busybox stat -L -c '%n=%u:%g:%a' / /new /bin/busybox /image/bin/busybox /node /disk /disk/new /memory /memory/new ` +
		`/secret /secret/key /etc/hosts /dev/shm /var/run/secrets/kubernetes.io/serviceaccount/token`
	usual, escape := sh("host", look), string(harness.Must(os.ReadFile("../testdata/escape.sh"))(t))
	ranges := map[int]bool{}
	for _, pod := range []string{"one", "two"} {
		if got := sh(pod, look); got != usual {
			t.Errorf("pod %s sees\n%s\nand a pod without a user namespace\n%s", pod, got, usual)
		}
		if got := sh(pod, escape); got != "end" {
			t.Errorf("pod %s has reached the node: %s", pod, got)
		}
		mapping := strings.Fields(sh(pod, "cat /proc/self/uid_map"))
		first := harness.Must(strconv.Atoi(mapping[1]))(t)
		if first == 0 || first%65536 != 0 || mapping[2] != "65536" || ranges[first] {
			t.Errorf("pod %s has the IDs %v; others begin at %v", pod, mapping, ranges)
		}
		ranges[first] = true
	}
	if got := sh("host", escape); got != "sysctl sysfs cgroup memory disk mknod devtmpfs remount end" {
		t.Errorf("not all attempts succeed without a user namespace: %s", got)
	}

	// A process that has escaped from a pod sees all processes and files of the node, but stays in the pod's user namespace.
	pid := func(pod string) (found string) {
		harness.Eventually(t, func() error {
			all := slices.Collect(maps.Keys(harness.Processes(t, "n1", ": "+ns+"/"+pod)))
			if len(all) != 1 {
				return fmt.Errorf("pod %s has the main processes %v", pod, all)
			}
			found = all[0]
			return nil
		})
		return found
	}
	firstPID, uid := pid("one"), harness.Wherry(t, "-n", ns, "get", "pod", "one", "-o", "jsonpath={.metadata.uid}")
	for _, c := range []struct{ who, enter, want string }{
		{"the node's root", "env", "signal environment secret files network volume end"},
		{"its own root", "busybox nsenter -U -t " + firstPID, "signal environment secret files network end"},
		{"another pod's root", "busybox nsenter -U -t " + pid("two"), "end"},
	} {
		out, err := harness.On(t.Context(), "n1", string(harness.Must(os.ReadFile("../testdata/neighbour.sh"))(t)),
			append(strings.Fields(c.enter), "sh", "-s", firstPID, uid)...)
		if got := strings.Join(strings.Fields(out), " "); err != nil || got != c.want {
			t.Errorf("pod one is open to %s by: %s, want %s (%v)", c.who, got, c.want, err)
		}
	}
	harness.Wherry(t, "-n", ns, "debug", "one", "--image="+harness.BusyboxImage, "--target=main", "--container=look", "--profile=general",
		"--",
		"sh", "-c", "cat /proc/1/cmdline >/dev/stdout")
	harness.Says(t, "sleep", "-n", ns, "logs", "one", "-c", "look")
}
