package suites

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// appWithClaim is an application that has the name of its claim.
func appWithClaim(name string) string {
	return fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %[1]s},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: main, image: %[2]q, command: [sleep, "100000"], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
`, name, harness.BusyboxImage)
}

// TestOffsiteStateOlderThanTheData loses the only member, whose last backup is older than a move, an update, a deletion, a new
// volume and a new claim. The nodes keep their disks, so no pod may start on a backup or on an empty volume.
func TestOffsiteStateOlderThanTheData(t *testing.T) {
	d := harness.WithBusybox(t, harness.OwnBed(t, "older-state", 1, 2, ""))
	fixture.NewS3(d)
	write := func(text string, names ...string) {
		for _, name := range names {
			d.Soon(testbed.Client, "", "wherry", "exec", "deploy/"+name, "--", "sh", "-c", "echo "+text+" >/data/file; sync")
		}
		d.AwaitStamps("default", names...)
	}
	reads := func(names ...string) {
		for _, name := range names {
			got := d.Soon(testbed.Client, "", "wherry", "exec", "deploy/"+name, "--", "sh", "-c", "echo $(cat /data/file)")
			if got != "newest\n" {
				t.Errorf("%s has started with %q, want the newest data", name, got)
			}
		}
	}
	const newer = "example.test/busybox:newer"
	archive := filepath.Join(t.TempDir(), "newer.tar")
	images := map[string]*testimage.Image{newer: harness.Must(testimage.Busybox())(t)}
	d.Check(testimage.WriteFile(archive, testimage.WriteOCI, images))
	d.Check(d.Bed.Load(t.Context(), archive))
	d.Sh(testbed.Client, fixture.Unscheduled+"\nwherry cordon n2")
	d.Wherry(appWithClaim("moved")+appWithClaim("updated")+appWithClaim("deleted")+appWithClaim("renewed"), "apply", "-f", "-")
	write("saved", "moved", "updated", "deleted", "renewed")
	d.Sh(testbed.Client, "wherry uncordon n2; wherry backup configure "+fixture.S3Address+fixture.S3Flags+"; wherry backup now")
	d.Prints(`by hand +repository +deleted, moved, renewed, updated +`+harness.BusyboxImage, "wherry history")

	write("newest", "deleted")
	d.Sh(testbed.Client, `wherry volume move moved n2 --evict
		wherry set image deploy/updated main=`+newer+`; wherry rollout status deploy/updated
		wherry delete deploy/deleted deploy/renewed pvc/deleted pvc/renewed`)
	d.Wherry(appWithClaim("renewed")+appWithClaim("forgotten"), "apply", "-f", "-")
	write("newest", "moved", "updated", "renewed", "forgotten")
	d.Says(testbed.Client, "before move", "wherry", "history", "deploy/moved")
	d.Says(testbed.Client, "n1 for 6d", "wherry", "history", "pvc/deleted")
	t.Log(d.Sh(testbed.Client, "wherry history; wherry history -o wide"))

	d.Lose("c1")
	d.Sh("c1", "wherry cluster restore --repository "+fixture.S3Address+fixture.S3Flags)
	d.Start("c1")
	reads("moved", "deleted", "renewed")

	d.Says(testbed.Client, "ClaimOfOtherVersion", "sh", "-c", "wherry status || true")
	d.Fails("", "wherry exec deploy/updated -- true")
	d.Wherry(appWithClaim("forgotten"), "apply", "-f", "-")
	d.Says(testbed.Client, "ClaimAwaitsChoice", "sh", "-c", "wherry status || true")
	t.Log(d.Sh(testbed.Client, "wherry status || true; wherry history"))
	d.Sh(testbed.Client, "wherry set image deploy/updated main="+newer)
	reads("updated")
	followRestore(d, "ClaimAwaitsChoice", "default")
	reads("forgotten")
	d.Says(testbed.Client, "holds: 0", "sh", "-c", "echo holds: $(wherry get pv -o yaml | grep -c '^ *local.wherry.dev/hold:')")
}
