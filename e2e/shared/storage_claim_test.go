package shared

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// annotated adds an annotation to a manifest of PodYAML.
func annotated(pod, annotation string) string {
	return strings.Replace(pod, "metadata:\n", "metadata:\n  annotations: {"+annotation+"}\n", 1)
}

// TestCopyImageFiles fills a claim and an emptyDir of a restricted pod, with and without a user namespace. A second pod
// finds the claim as the first has left it.
func TestCopyImageFiles(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	spec := harness.Must(testimage.BusyboxSpec())(t)
	spec.Layers = append(spec.Layers, testimage.Layer{
		{Name: "data", Dir: true, Mode: 0o750, UID: 1000, GID: 1001},
		{Name: "data/file", Body: []byte("image\n"), Mode: 0o4640, UID: 1000, GID: 1001},
		{Name: "data/twin", Hardlink: "data/file", Mode: 0o4640, UID: 1000, GID: 1001},
		{Name: "data/out", Symlink: "/etc/shadow"},
		{Name: "seed", Dir: true, UID: 1000},
		{Name: "seed/file", Body: []byte("seed\n")},
	})
	if err := harness.Shared.Registry.Push("e2e/seeded:1", harness.Must(testimage.Build(spec))(t)); err != nil {
		t.Fatal(err)
	}
	harness.Wherry(t, "label", "namespace", ns, "pod-security.kubernetes.io/enforce=restricted", "--overwrite")
	harness.Apply(t, ns, "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}\n")
	const look = "stat -c '%n %u:%g %a' /data /seed; stat -c '%u:%g %a %h' /data/twin; ls -A /data; readlink /data/out; " +
		"cat /data/twin /seed/file; echo changed >/data/file"
	for _, tt := range []struct{ name, hostUsers, content string }{{"first", "false", "image"}, {"second", "true", "changed"}} {
		harness.Apply(t, ns, annotated(harness.PodYAML(tt.name, "n1", harness.RegistryHost+"/e2e/seeded:1", "command: [sleep, '100000']",
			"securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}",
			"volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /seed, subPath: a/b}]",
			"spec.hostUsers: "+tt.hostUsers,
			"spec.securityContext: {runAsUser: 1000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}",
			"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: scratch, emptyDir: {}}]"),
			`wherry.dev/copy-image-files: "data,scratch"`))
		harness.AwaitReady(t, ns, tt.name)
		got := strings.Join(strings.Fields(harness.Wherry(t, "-n", ns, "exec", tt.name, "--", "sh", "-c", look)), " ")
		if want := "/data 1000:1001 750 /seed 1000:0 755 1000:1001 640 2 file out twin /etc/shadow " + tt.content + " seed"; got != want {
			t.Errorf("pod %s sees\n%s\nwant\n%s", tt.name, got, want)
		}
	}
	harness.Says(t, "Copied 3 files from /data", "-n", ns, "get", "events")
}

// TestClaimGrows fills two claims to more than three quarters. One of them is at its limit already.
func TestClaimGrows(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	claim := func(name, limit string) string {
		return "apiVersion: v1\nkind: PersistentVolumeClaim\n" +
			"metadata: {name: " + name + ", annotations: {wherry.dev/grow: " + limit + "}}\n" +
			"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}\n---\n"
	}
	harness.Apply(t, ns, claim("data", "1Gi")+claim("limited", "64Mi")+
		harness.PodYAML("db", "n1", harness.BusyboxImage, "command: [sleep, '100000']",
			"volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]",
			"spec.volumes: [{name: a, persistentVolumeClaim: {claimName: data}}, {name: b, persistentVolumeClaim: {claimName: limited}}]"))
	harness.AwaitReady(t, ns, "db")
	harness.Wherry(t, "-n", ns, "exec", "db", "--", "sh", "-ec",
		"for dir in a b; do dd if=/dev/zero of=/$dir/file bs=1M count=48 conv=fsync; done")
	harness.Says(t, "raised from 64Mi to 96Mi", "-n", ns, "get", "events")
	harness.Says(t, "limits it to 64Mi", "-n", ns, "get", "events")
	if testkit.Capable(t, unix.CAP_SYS_RESOURCE) {
		harness.Says(t, "96Mi", "-n", ns, "get", "pvc/data", "-o", "jsonpath={.status.capacity.storage}")
	} else {
		harness.Says(t, "noded lacks the capability CAP_SYS_RESOURCE", "-n", ns, "get", "events")
	}
	harness.Apply(t, ns, claim("data", "1Gi"))
	if got := harness.Wherry(t, "-n", ns, "get", "pvc/data", "-o", "jsonpath={.spec.resources.requests.storage}"); got != "96Mi" {
		t.Errorf("after a second apply, the claim requests %q, want 96Mi", got)
	}
}
