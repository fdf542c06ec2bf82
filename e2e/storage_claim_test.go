package e2e

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestClaim stores data on a claim of the default class. The volume is as large as the claim, and its
// data outlive noded and the pod.
func TestClaim(t *testing.T) {
	breaks(t)
	ns := namespace(t)
	pod := podYAML("db", "", busyboxImage, "command: [sleep, '100000']", "volumeMounts: [{name: data, mountPath: /data}]",
		"spec.nodeName: n1", // the scheduler never sees the pod
		"spec.securityContext: {runAsUser: 1000}",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")
	apply(t, ns, "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}\n---\n"+pod)
	awaitReady(t, ns, "db")
	inPod := func(command string) (string, error) {
		return tryWherry(t, "", "-n", ns, "exec", "db", "--", "sh", "-c", command)
	}
	if out, err := inPod("ls -A /data && echo kept >/data/file && sync && dd if=/dev/zero of=/data/fill bs=1M count=65"); err == nil ||
		!strings.Contains(err.Error(), "No space left on device") || out != "" {
		t.Errorf("65 MiB on a claim of 64 MiB: %v %s", err, out)
	}
	checkData := func() {
		t.Helper()
		eventually(t, func() error {
			if out, err := inPod("cat /data/file"); err != nil || out != "kept\n" {
				return fmt.Errorf("the volume has %q, %w", out, err)
			}
			return nil
		})
	}
	if err := suite.Kill(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	if err := suite.Start(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	checkData()
	wherry(t, "-n", ns, "delete", "pod", "db")
	apply(t, ns, pod)
	awaitReady(t, ns, "db")
	checkData()
	wherry(t, "-n", ns, "delete", "pod/db", "pvc/data")
	eventually(t, func() error {
		out, err := tryWherry(t, "", "get", "pv", "-o", `jsonpath={.items[?(@.spec.claimRef.namespace=="`+ns+`")].metadata.name}`)
		if err == nil && out != "" {
			err = fmt.Errorf("%s is left", out)
		}
		return err
	})
}

// annotated adds an annotation to a manifest of podYAML.
func annotated(pod, annotation string) string {
	return strings.Replace(pod, "metadata:\n", "metadata:\n  annotations: {"+annotation+"}\n", 1)
}

// TestCopyImageFiles fills a claim and an emptyDir of a restricted pod, with and without a user namespace. A second pod
// finds the claim as the first has left it.
func TestCopyImageFiles(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	spec := must(testimage.BusyboxSpec())(t)
	spec.Layers = append(spec.Layers, testimage.Layer{
		{Name: "data", Dir: true, Mode: 0o750, UID: 1000, GID: 1001},
		{Name: "data/file", Body: []byte("image\n"), Mode: 0o4640, UID: 1000, GID: 1001},
		{Name: "data/twin", Hardlink: "data/file", Mode: 0o4640, UID: 1000, GID: 1001},
		{Name: "data/out", Symlink: "/etc/shadow"},
		{Name: "seed", Dir: true, UID: 1000},
		{Name: "seed/file", Body: []byte("seed\n")},
	})
	if err := suite.registry.Push("e2e/seeded:1", must(testimage.Build(spec))(t)); err != nil {
		t.Fatal(err)
	}
	wherry(t, "label", "namespace", ns, "pod-security.kubernetes.io/enforce=restricted", "--overwrite")
	apply(t, ns, "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}\n")
	const look = "stat -c '%n %u:%g %a' /data /seed; stat -c '%u:%g %a %h' /data/twin; ls -A /data; readlink /data/out; " +
		"cat /data/twin /seed/file; echo changed >/data/file"
	for _, tt := range []struct{ name, hostUsers, content string }{{"first", "false", "image"}, {"second", "true", "changed"}} {
		apply(t, ns, annotated(podYAML(tt.name, "n1", registryHost+"/e2e/seeded:1", "command: [sleep, '100000']",
			"securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}",
			"volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /seed, subPath: a/b}]",
			"spec.hostUsers: "+tt.hostUsers,
			"spec.securityContext: {runAsUser: 1000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: scratch, emptyDir: {}}]"),
			`wherry.dev/copy-image-files: "data,scratch"`))
		awaitReady(t, ns, tt.name)
		got := strings.Join(strings.Fields(wherry(t, "-n", ns, "exec", tt.name, "--", "sh", "-c", look)), " ")
		if want := "/data 1000:1001 750 /seed 1000:0 755 1000:1001 640 2 file out twin /etc/shadow " + tt.content + " seed"; got != want {
			t.Errorf("pod %s sees\n%s\nwant\n%s", tt.name, got, want)
		}
	}
	says(t, "Copied 3 files from /data", "-n", ns, "get", "events")
}

// TestClaimGrows fills two claims to more than three quarters. One of them is at its limit already.
func TestClaimGrows(t *testing.T) {
	t.Parallel()
	ns := namespace(t)
	claim := func(name, limit string) string {
		return "apiVersion: v1\nkind: PersistentVolumeClaim\n" +
			"metadata: {name: " + name + ", annotations: {wherry.dev/grow: " + limit + "}}\n" +
			"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}\n---\n"
	}
	apply(t, ns, claim("data", "1Gi")+claim("limited", "64Mi")+podYAML("db", "n1", busyboxImage, "command: [sleep, '100000']",
		"volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]",
		"spec.volumes: [{name: a, persistentVolumeClaim: {claimName: data}}, {name: b, persistentVolumeClaim: {claimName: limited}}]"))
	awaitReady(t, ns, "db")
	wherry(t, "-n", ns, "exec", "db", "--", "sh", "-ec", "for dir in a b; do dd if=/dev/zero of=/$dir/file bs=1M count=48 conv=fsync; done")
	says(t, "raised from 64Mi to 96Mi", "-n", ns, "get", "events")
	says(t, "limits it to 64Mi", "-n", ns, "get", "events")
	if testkit.Capable(t, unix.CAP_SYS_RESOURCE) {
		says(t, "96Mi", "-n", ns, "get", "pvc/data", "-o", "jsonpath={.status.capacity.storage}")
	} else {
		says(t, "noded lacks the capability CAP_SYS_RESOURCE", "-n", ns, "get", "events")
	}
	apply(t, ns, claim("data", "1Gi"))
	if got := wherry(t, "-n", ns, "get", "pvc/data", "-o", "jsonpath={.spec.resources.requests.storage}"); got != "96Mi" {
		t.Errorf("after a second apply, the claim requests %q, want 96Mi", got)
	}
}
