package faults

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestClaim stores data on a claim of the default class. The volume is as large as the claim, and its
// data outlive noded and the pod.
func TestClaim(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	pod := harness.PodYAML("db", "", harness.BusyboxImage, "command: [sleep, '100000']", "volumeMounts: [{name: data, mountPath: /data}]",
		"spec.nodeName: n1", // the scheduler never sees the pod
		"spec.securityContext: {runAsUser: 1000}",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")
	harness.Apply(t, ns, "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}\n---\n"+pod)
	harness.AwaitReady(t, ns, "db")
	inPod := func(command string) (string, error) {
		return harness.TryWherry(t, "", "-n", ns, "exec", "db", "--", "sh", "-c", command)
	}
	if out, err := inPod("ls -A /data && echo kept >/data/file && sync && dd if=/dev/zero of=/data/fill bs=1M count=65"); err == nil ||
		!strings.Contains(err.Error(), "No space left on device") || out != "" {
		t.Errorf("65 MiB on a claim of 64 MiB: %v %s", err, out)
	}
	checkData := func() {
		t.Helper()
		harness.Eventually(t, func() error {
			if out, err := inPod("cat /data/file"); err != nil || out != "kept\n" {
				return fmt.Errorf("the volume has %q, %w", out, err)
			}
			return nil
		})
	}
	if err := harness.Shared.Kill(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.Start(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	checkData()
	harness.Wherry(t, "-n", ns, "delete", "pod", "db")
	harness.Apply(t, ns, pod)
	harness.AwaitReady(t, ns, "db")
	checkData()
	harness.Wherry(t, "-n", ns, "delete", "pod/db", "pvc/data")
	harness.Eventually(t, func() error {
		out, err := harness.TryWherry(t, "", "get", "pv", "-o", `jsonpath={.items[?(@.spec.claimRef.namespace=="`+ns+`")].metadata.name}`)
		if err == nil && out != "" {
			err = fmt.Errorf("%s is left", out)
		}
		return err
	})
}
