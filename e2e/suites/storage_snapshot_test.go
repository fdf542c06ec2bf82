package suites

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestSnapshotsOfPostgres takes snapshots of two PostgreSQL servers under load, on ext4 and on XFS. Each database is then
// reverted, and restored on the other file system. It has to be consistent, and to have all rows from before the snapshot.
func TestSnapshotsOfPostgres(t *testing.T) {
	fixture.NeedsPrograms(t)
	d := &harness.Cluster{T: t, Bed: harness.NewBedWith(t, testbed.Options{Name: "snapshot-postgres", Members: 1, Nodes: 2,
		NodeConfig: "volume-dir: /var/volumes\n"})}
	stop, err := harness.ServeRegistry(t.Context(), d.Bed, harness.Shared.Registry)
	d.Check(err)
	defer stop()
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=backup-max-pause=10m")
	systems := []string{"ext4", "xfs"}
	for i, system := range systems {
		d.Check(d.Bed.Stop(t.Context(), harness.Nodes[i], ""))
		d.Sh(harness.Nodes[i], "truncate -s 3G disk; mkfs."+system+" -q disk; mount -o loop disk /var/volumes; mkdir /var/volumes/volumes")
		d.Start(harness.Nodes[i])
	}
	for i, system := range systems {
		in := "wherry -n " + system
		// start starts the database on a node, and checks it against the rows that were acknowledged before the snapshot.
		start := func(node int, rows, after string) *fixture.Postgres {
			d.Sh(testbed.Client, "wherry cordon "+harness.Nodes[1-node])
			db := &fixture.Postgres{Cluster: d, Namespace: system, Rows: strings.Count(rows, "\n")}
			db.Start("n1", rows)
			d.Sh(testbed.Client, "wherry uncordon "+harness.Nodes[1-node])
			db.Check(after + " from " + system)
			if _, err := db.Sh("", `psql "$DB" -c 'TABLE marker'`); err != nil && rows != "" { // a new database gets the same rows
				t.Fatalf("after %s from %s: %v", after, system, err)
			}
			return db
		}
		end := in + " delete statefulset/postgres pod/client --cascade=foreground --grace-period=1; "
		d.Sh(testbed.Client, "wherry create namespace "+system)
		d.Soon(testbed.Client, "", "wherry", "-n", system, "get", "serviceaccount", "default")
		db := start(i, "", "the start")
		rows, err := db.Sh("", `psql "$DB" -qc 'CREATE TABLE marker ()' && `+fixture.Acknowledged)
		d.Check(err)
		d.Sh(testbed.Client, in+" volume snapshot data-postgres-0 loaded")
		db.Check("the snapshot") // the load has continued
		how := d.Soon(testbed.Client, "", "sh", "-c", in+" get events --field-selector=reason=SnapshotTaken | grep 'taken on'")
		if cloned := strings.Contains(how, "(snapshot)"); cloned != (system == "xfs") {
			t.Errorf("the snapshot on %s: %s", system, how)
		}
		t.Logf("%s, %d acknowledged rows: %s", system, strings.Count(rows, "\n"), how)

		_, err = db.Sh("", `psql "$DB" -c 'DROP TABLE marker; DELETE FROM rows'`)
		d.Check(err)
		d.Sh(testbed.Client, end+in+" restore pvc/data-postgres-0 --to loaded --yes")
		start(i, rows, "the revert")

		d.Sh(testbed.Client, end+in+" delete pvc data-postgres-0")
		d.Wherry(fixture.SnapshotClaim("data-postgres-0", "256Mi", "loaded"), "-n", system, "apply", "-f", "-")
		start(1-i, rows, "the restore on the other node")
		d.Sh(testbed.Client, end+"wherry delete namespace "+system)
	}
	awaitNoSnapshots(d)
}

// awaitNoSnapshots waits until no node reports a snapshot, and the cluster has no content.
func awaitNoSnapshots(d *harness.Cluster) {
	d.Helper()
	d.Soon(testbed.Client, "", "bash", "-ec", `left=$(wherry get nodes -o 'jsonpath={..local\.wherry\.dev/snapshots}')
		left+=$(wherry get volumesnapshotcontents -o name); echo "left: $left"; test -z "${left// }"`)
}

// TestSnapshotsAfterFaults loses the cluster's state and a node. No snapshot may be lost or left behind without a problem
// in the status.
func TestSnapshotsAfterFaults(t *testing.T) {
	d := fixture.StartWithData(t, harness.NewBed(t, "snapshot-faults", 1, 2, ""))
	d.Sh(testbed.Client, "wherry volume snapshot data deleted")
	d.Sh("c1", "wherry cluster backup state --passphrase-file - <<<secret")
	d.Sh(testbed.Client, "wherry delete volumesnapshot deleted; wherry volume snapshot data later")
	d.Sh(testbed.Client, "wherry exec data -- sh -c 'echo tuesday >/data/file'")
	d.Lose("c1")
	d.Sh("c1", "wherry cluster restore state --passphrase-file - <<<secret")
	d.Start("c1")
	problem := func(want string) {
		t.Helper()
		d.Says(testbed.Client, want, "sh", "-c", "wherry status || true")
	}
	problem("volumesnapshot shop/deleted: SnapshotLost")
	d.Says(testbed.Client, "retained, volumesnapshotcontent orphan-", "wherry", "volume", "list", "-A")
	d.Sh(testbed.Client, `wherry delete volumesnapshot deleted
		orphan=$(wherry get volumesnapshotcontents -o jsonpath={..metadata.name})
		wherry patch volumesnapshotcontent $orphan --type=merge -p '{"spec":{"volumeSnapshotRef":{"namespace":"shop","name":"found"}}}'
		wherry apply -f - <<<'{"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "found"},
			"spec": {"source": {"volumeSnapshotContentName": "'$orphan'"}}}'
		wherry wait volumesnapshot/found --for=jsonpath={.status.readyToUse}=true --timeout=9m
		wherry delete pod data --grace-period=1; wherry volume move data n2`)
	d.Fails("the snapshot is on node n1, but claim data is not", "wherry restore pvc/data --to found --yes")
	d.Sh(testbed.Client, "wherry volume move data n1; wherry restore pvc/data --to found --yes")
	fixture.Mount(d, "shop", "data", "n1")
	d.Prints("^monday$", "wherry exec data -- cat /data/file")

	d.Wherry(fixture.SnapshotClaim("copy", "32Mi", "found"), "apply", "-f", "-")
	fixture.Mount(d, "shop", "copy", "n2")
	d.Sh(testbed.Client, "wherry volume snapshot copy on-n2")
	d.Check(d.Bed.PowerOff(t.Context(), "n2"))
	d.Sh(testbed.Client, "wherry cluster nodes remove n2")
	problem("volumesnapshot shop/on-n2: SnapshotLost")
	d.Sh(testbed.Client, "wherry delete volumesnapshots --all")
	awaitNoSnapshots(d)
}
