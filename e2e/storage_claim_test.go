package e2e

import (
	"fmt"
	"strings"
	"testing"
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
