package shared

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestVolumes mounts volumes nested in any order, a single key of a Secret that is
// created late, and an image that declares a volume. It then looks for volumes as a backup agent does.
func TestVolumes(t *testing.T) {
	t.Parallel()
	spec := harness.Must(testimage.BusyboxSpec())(t)
	spec.Volumes = []string{"/data"}
	spec.Layers = append(spec.Layers, testimage.Layer{
		{Name: "data", Dir: true, Mode: 0o700, UID: 1000, GID: 1000}, {Name: "data/seed", Body: []byte("image\n"), UID: 1000, GID: 1000},
	})
	if err := harness.Shared.Registry.Push("volumes:1", harness.Must(testimage.Build(spec))(t)); err != nil {
		t.Fatal(err)
	}
	ns := harness.Namespace(t)
	maps := func(page string) string {
		return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: site}\ndata: {page: " + page + "}\n---\n" +
			"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: more}\ndata: {deep: below}\n---\n"
	}
	harness.Apply(t, ns, maps("one")+harness.PodYAML("mounts", "n1", harness.RegistryHost+"/volumes:1",
		`command: [sh, -c, "test -f /key && echo pod >> /data/seed && cat /data/seed /key > /srv/scratch/all && sleep 100000"]`,
		"readinessProbe: {exec: {command: [test, -s, /srv/scratch/all]}, periodSeconds: 1, timeoutSeconds: 10}",
		"securityContext: {readOnlyRootFilesystem: true, runAsUser: 1000, runAsGroup: 1000}",
		"volumeMounts:",
		"- {name: more, mountPath: /etc/site/more}",
		"- {name: scratch, mountPath: /srv/scratch}",
		"- {name: site, mountPath: /etc/site}",
		"- {name: site, mountPath: /srv}",
		"- {name: late, mountPath: /key, subPath: key}",
		"spec.volumes:",
		"spec.- {name: more, configMap: {name: more}}",
		"spec.- {name: site, configMap: {name: site}}",
		"spec.- {name: scratch, emptyDir: {}}",
		"spec.- {name: late, secret: {secretName: late, optional: true}}"))
	harness.AwaitPod(t, ns, "mounts", harness.Patience, func(p *corev1.Pod) error {
		if s := harness.Status(p); s.LastTerminationState.Terminated == nil && s.State.Terminated == nil {
			return fmt.Errorf("no run without the Secret has ended: %+v", s)
		}
		return nil
	})
	harness.Wherry(t, "-n", ns, "create", "secret", "generic", "late", "--from-literal=key=came")
	harness.AwaitReady(t, ns, "mounts")
	files := func(page string) error {
		out, err := harness.TryWherry(t, "", "-n", ns, "exec", "mounts", "--", "cat", "/etc/site/page", "/etc/site/more/deep", "/srv/page",
			"/srv/scratch/all")
		if want := page + "below" + page + "image\npod\ncame"; err == nil && out != want {
			err = fmt.Errorf("got %q, want %q", out, want)
		}
		return err
	}
	if err := files("one"); err != nil {
		t.Error(err)
	}
	harness.Apply(t, ns, maps("two"))
	harness.Eventually(t, func() error { return files("two") })

	// A backup agent finds the emptyDir of a pod, and a directory even for a pod without volumes.
	harness.Apply(t, ns, harness.PodYAML("agent", "n1", harness.BusyboxImage, `command: [sleep, "100000"]`,
		"volumeMounts: [{name: pods, mountPath: /pods, mountPropagation: HostToContainer}]",
		"spec.volumes: [{name: pods, hostPath: {path: /var/lib/kubelet/pods}}]"))
	harness.AwaitReady(t, ns, "agent")
	harness.Apply(t, ns, harness.PodYAML("bare", "n1", harness.HelloImage, "args: [sleep]", "spec.automountServiceAccountToken: false"))
	harness.Apply(t, ns, harness.PodYAML("later", "n1", harness.BusyboxImage,
		`command: [sh, -c, "echo written >/scratch/file && sleep 100000"]`,
		"volumeMounts: [{name: scratch, mountPath: /scratch}]", "spec.volumes: [{name: scratch, emptyDir: {}}]"))
	harness.AwaitReady(t, ns, "bare", "later")
	dirOf := func(pod string) string {
		return "/pods/" + harness.Wherry(t, "-n", ns, "get", "pod", pod, "-o", "jsonpath={.metadata.uid}")
	}
	later := dirOf("later")
	harness.Says(t, "written", "-n", ns, "exec", "agent", "--", "sh", "-c",
		"test -d "+dirOf("bare")+" && cat "+dirOf("mounts")+"/volumes/*/scratch/all "+later+"/volumes/*/scratch/file")
	harness.Wherry(t, "-n", ns, "delete", "pod", "later", "--grace-period=1")
	harness.Says(t, "gone", "-n", ns, "exec", "agent", "--", "sh", "-c", "test -e "+later+" || echo gone")
}

// TestBidirectionalMounts uses a directory on the file system of noded's data, as on a machine with one file system.
func TestBidirectionalMounts(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	start := func(pod, mounts string) {
		harness.Apply(t, ns, harness.PodYAML(pod, "n1", harness.BusyboxImage, `command: [sleep, "100000"]`,
			"securityContext: {privileged: true}", "volumeMounts: ["+mounts+"]",
			"spec.volumes: [{name: v, hostPath: {path: /var/lib/wherry/"+ns+", type: DirectoryOrCreate}}]"))
	}
	run := func(pod, script string) string {
		return harness.Wherry(t, "-n", ns, "exec", pod, "--", "sh", "-ec", script)
	}
	start("reader", "{name: v, mountPath: /v, mountPropagation: HostToContainer}")
	start("mounter", "{name: v, mountPath: /v, mountPropagation: Bidirectional}, "+
		"{name: v, mountPath: /part, subPath: part, mountPropagation: Bidirectional}")
	harness.AwaitReady(t, ns, "reader", "mounter")

	run("mounter", "for d in /v/a /part/b; do mkdir $d; mount -t tmpfs -o size=64k none $d; touch $d/file; done")
	const count = "find /v -name file | wc -l"
	if got := strings.TrimSpace(run("reader", count)); got != "2" {
		t.Errorf("another pod sees %s of the 2 mounts", got)
	}
	run("mounter", "umount /v/a /part/b")
	if got := strings.TrimSpace(run("reader", count)); got != "0" {
		t.Errorf("another pod still sees %s mounts", got)
	}
}
