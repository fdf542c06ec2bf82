package isolated

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestSnapshots takes the first snapshot of a cluster, restores it on another node, and reverts its claim. Bad requests
// change nothing.
func TestSnapshots(t *testing.T) {
	d := fixture.StartWithData(t, harness.OwnBed(t, "snapshots", 1, 2, ""))
	d.Fails("First add the kinds of snapshot.storage.k8s.io/v1",
		`wherry apply -f - <<<'{"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "a"}}'`)
	d.Sh(testbed.Client, "wherry create rolebinding ann --clusterrole=edit --user=ann")
	d.Prints("snapshot shop/monday is ready", "wherry --as=ann volume snapshot data monday")
	d.Prints(`monday +true +data +32Mi +local`, "wherry --as=ann get volumesnapshots")
	d.Prints(`shop +monday +data +n1 +32Mi .* ready`, "wherry volume list")
	d.Sh(testbed.Client, "wherry exec data -- sh -c 'echo tuesday >/data/file'")

	d.Wherry(fixture.SnapshotClaim("copy", "64Mi", "monday")+fixture.SnapshotClaim("small", "16Mi", "monday"), "apply", "-f", "-")
	d.Wherry(fixture.SnapshotClaim("foreign", "32Mi", "monday"), "-n", "default", "apply", "-f", "-")
	fixture.Mount(d, "shop", "copy", "n2")
	d.Prints("^monday$", "wherry exec copy -- cat /data/file")
	d.Says(testbed.Client, "must be at least 32Mi", "wherry", "describe", "pvc", "small")
	d.Says(testbed.Client, "only the snapshots of its own namespace", "wherry", "-n", "default", "describe", "pvc", "foreign")
	d.Fails("no such restore point", "wherry restore pvc/copy --to monday --yes")
	d.Fails("pod data uses claim data, and has no controller", "wherry restore pvc/data --to monday --yes")
	d.Prints("^tuesday$", "wherry exec data -- cat /data/file")

	d.Sh(testbed.Client, "wherry delete pod data --grace-period=1")
	d.Prints("(?s)go to the trash.*restored snapshot monday", "wherry restore pvc/data --to monday --yes")
	fixture.Mount(d, "shop", "data", "n1")
	d.Prints("^monday$", "wherry exec data -- cat /data/file")
	d.Sh(testbed.Client, "wherry delete pod data --grace-period=1")
	d.Restore("--to before-restore")
	fixture.Mount(d, "shop", "data", "n1")
	d.Prints("^tuesday$", "wherry exec data -- cat /data/file")
}
