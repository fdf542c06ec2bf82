package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// snapshotClaim returns a claim that restores a snapshot, unless the snapshot's name is empty.
func snapshotClaim(name, size, snapshot string) string {
	source := ""
	if snapshot != "" {
		source = "dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: " + snapshot + "}"
	}
	return fmt.Sprintf(`apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}, %s}
---
`, name, size, source)
}

// mount starts a pod on a node that has the name of a claim, and the claim's files in /data.
func mount(d *disaster, namespace, claim, node string) {
	d.Helper()
	d.soon(testbed.Client, "", "wherry", "-n", namespace, "get", "serviceaccount", "default")
	d.wherry(podYAML(claim, node, busyboxImage, "command: [sleep, '100000']", "volumeMounts: [{name: data, mountPath: /data}]",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+claim+"}}]"), "-n", namespace, "apply", "-f", "-")
	d.wherry("", "-n", namespace, "wait", "--for=condition=Ready", "pod/"+claim, "--timeout=9m")
}

// startWithData returns a cluster whose claim shop/data has a file with the text "monday". Its pod runs on n1.
func startWithData(t *testing.T, bed *testbed.Testbed) *disaster {
	d := withBusybox(t, bed)
	d.sh(testbed.Client, unscheduled+" --from-literal=backup-max-pause=10m")
	d.sh(testbed.Client, "wherry create namespace shop; wherry config set-context --current --namespace shop")
	d.wherry(snapshotClaim("data", "32Mi", ""), "apply", "-f", "-")
	mount(d, "shop", "data", "n1")
	d.sh(testbed.Client, "wherry exec data -- sh -c 'echo monday >/data/file'")
	return d
}

// TestSnapshots takes the first snapshot of a cluster, restores it on another node, and reverts its claim. Bad requests
// change nothing.
func TestSnapshots(t *testing.T) {
	d := startWithData(t, ownBed(t, "snapshots", 1, 2, ""))
	d.fails("First add the kinds of snapshot.storage.k8s.io/v1",
		`wherry apply -f - <<<'{"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "a"}}'`)
	d.sh(testbed.Client, "wherry create rolebinding ann --clusterrole=edit --user=ann")
	d.prints("snapshot shop/monday is ready", "wherry --as=ann volume snapshot data monday")
	d.prints(`monday +true +data +32Mi +local`, "wherry --as=ann get volumesnapshots")
	d.prints(`shop +monday +data +n1 +32Mi .* ready`, "wherry volume list")
	d.sh(testbed.Client, "wherry exec data -- sh -c 'echo tuesday >/data/file'")

	d.wherry(snapshotClaim("copy", "64Mi", "monday")+snapshotClaim("small", "16Mi", "monday"), "apply", "-f", "-")
	d.wherry(snapshotClaim("foreign", "32Mi", "monday"), "-n", "default", "apply", "-f", "-")
	mount(d, "shop", "copy", "n2")
	d.prints("^monday$", "wherry exec copy -- cat /data/file")
	d.says(testbed.Client, "must be at least 32Mi", "wherry", "describe", "pvc", "small")
	d.says(testbed.Client, "only the snapshots of its own namespace", "wherry", "-n", "default", "describe", "pvc", "foreign")
	d.fails("is of claim data, not of copy", "wherry volume revert copy monday")
	d.fails("in use by pod data: stop its pods first", "wherry volume revert data monday")
	d.prints("^tuesday$", "wherry exec data -- cat /data/file")

	d.sh(testbed.Client, "wherry delete pod data --grace-period=1")
	d.prints("reverted to snapshot monday .* in the trash, as data-replaced", "wherry volume revert data monday")
	mount(d, "shop", "data", "n1")
	d.prints("^monday$", "wherry exec data -- cat /data/file")
	d.sh(testbed.Client, `wherry delete pod data --grace-period=1
		undo=$(wherry volume undelete data 2>&1 | grep 'undelete.*replaced by'); eval "$undo"`) // it offers each copy
	mount(d, "shop", "data", "n1")
	d.prints("^tuesday$", "wherry exec data -- cat /data/file")
}

func needsSnapshotSuite(t *testing.T) {
	t.Helper()
	if os.Getenv("WHERRY_SNAPSHOTS") == "" {
		t.Skip("`make suite NAME=snapshots` runs this test")
	}
}

// TestSnapshotsOfPostgres takes snapshots of two PostgreSQL servers under load, on ext4 and on XFS. Each database is then
// reverted, and restored on the other file system. It has to be consistent, and to have all rows from before the snapshot.
func TestSnapshotsOfPostgres(t *testing.T) {
	needsSnapshotSuite(t)
	needsPrograms(t)
	d := &disaster{T: t, bed: newBedWith(t, testbed.Options{Name: "snapshot-postgres", Members: 1, Nodes: 2,
		NodeConfig: "volume-dir: /var/volumes\n"})}
	stop, err := serveRegistry(t.Context(), d.bed, suite.registry)
	d.check(err)
	defer stop()
	d.sh(testbed.Client, unscheduled+" --from-literal=backup-max-pause=10m")
	systems := []string{"ext4", "xfs"}
	for i, system := range systems {
		d.check(d.bed.Stop(t.Context(), nodes[i], ""))
		d.sh(nodes[i], "truncate -s 3G disk; mkfs."+system+" -q disk; mount -o loop disk /var/volumes; mkdir /var/volumes/volumes")
		d.start(nodes[i])
	}
	for i, system := range systems {
		in := "wherry -n " + system
		// start starts the database on a node, and checks it against the rows that were acknowledged before the snapshot.
		start := func(node int, rows, after string) *postgres {
			d.sh(testbed.Client, "wherry cordon "+nodes[1-node])
			db := &postgres{disaster: d, namespace: system, rows: strings.Count(rows, "\n")}
			db.start("n1", rows)
			d.sh(testbed.Client, "wherry uncordon "+nodes[1-node])
			db.check(after + " from " + system)
			if _, err := db.sh("", `psql "$DB" -c 'TABLE marker'`); err != nil && rows != "" { // a new database gets the same rows
				t.Fatalf("after %s from %s: %v", after, system, err)
			}
			return db
		}
		end := in + " delete statefulset/postgres pod/client --cascade=foreground --grace-period=1; "
		d.sh(testbed.Client, "wherry create namespace "+system)
		d.soon(testbed.Client, "", "wherry", "-n", system, "get", "serviceaccount", "default")
		db := start(i, "", "the start")
		rows, err := db.sh("", `psql "$DB" -qc 'CREATE TABLE marker ()' && `+acknowledged)
		d.check(err)
		d.sh(testbed.Client, in+" volume snapshot data-postgres-0 loaded")
		db.check("the snapshot") // the load has continued
		how := d.soon(testbed.Client, "", "sh", "-c", in+" get events --field-selector=reason=SnapshotTaken | grep 'taken on'")
		if cloned := strings.Contains(how, "(snapshot)"); cloned != (system == "xfs") {
			t.Errorf("the snapshot on %s: %s", system, how)
		}
		t.Logf("%s, %d acknowledged rows: %s", system, strings.Count(rows, "\n"), how)

		_, err = db.sh("", `psql "$DB" -c 'DROP TABLE marker; DELETE FROM rows'`)
		d.check(err)
		d.sh(testbed.Client, end+in+" volume revert data-postgres-0 loaded")
		start(i, rows, "the revert")

		d.sh(testbed.Client, end+in+" delete pvc data-postgres-0")
		d.wherry(snapshotClaim("data-postgres-0", "256Mi", "loaded"), "-n", system, "apply", "-f", "-")
		start(1-i, rows, "the restore on the other node")
		d.sh(testbed.Client, end+"wherry delete namespace "+system)
	}
	d.awaitNoSnapshots()
}

// awaitNoSnapshots waits until no node reports a snapshot, and the cluster has no content.
func (d *disaster) awaitNoSnapshots() {
	d.Helper()
	d.soon(testbed.Client, "", "bash", "-ec", `left=$(wherry get nodes -o 'jsonpath={..local\.wherry\.dev/snapshots}')
		left+=$(wherry get volumesnapshotcontents -o name); echo "left: $left"; test -z "${left// }"`)
}

// TestSnapshotsAfterFaults loses the cluster's state and a node. No snapshot may be lost or left behind without a problem
// in the status.
func TestSnapshotsAfterFaults(t *testing.T) {
	needsSnapshotSuite(t)
	d := startWithData(t, newBed(t, "snapshot-faults", 1, 2, ""))
	d.sh(testbed.Client, "wherry volume snapshot data deleted")
	d.sh("c1", "wherry cluster backup state --passphrase-file - <<<secret")
	d.sh(testbed.Client, "wherry delete volumesnapshot deleted; wherry volume snapshot data later")
	d.sh(testbed.Client, "wherry exec data -- sh -c 'echo tuesday >/data/file'")
	d.lose("c1")
	d.sh("c1", "wherry cluster restore state --passphrase-file - <<<secret")
	d.start("c1")
	problem := func(want string) {
		t.Helper()
		d.says(testbed.Client, want, "sh", "-c", "wherry status || true")
	}
	problem("volumesnapshot shop/deleted: SnapshotLost")
	d.says(testbed.Client, "retained, volumesnapshotcontent orphan-", "wherry", "volume", "list", "-A")
	d.sh(testbed.Client, `wherry delete volumesnapshot deleted
		orphan=$(wherry get volumesnapshotcontents -o jsonpath={..metadata.name})
		wherry patch volumesnapshotcontent $orphan --type=merge -p '{"spec":{"volumeSnapshotRef":{"namespace":"shop","name":"found"}}}'
		wherry apply -f - <<<'{"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "found"},
			"spec": {"source": {"volumeSnapshotContentName": "'$orphan'"}}}'
		wherry wait volumesnapshot/found --for=jsonpath={.status.readyToUse}=true --timeout=9m
		wherry delete pod data --grace-period=1; wherry volume move data n2`)
	d.fails("the snapshot is on node n1, but claim data is not", "wherry volume revert data found")
	d.sh(testbed.Client, "wherry volume move data n1; wherry volume revert data found")
	mount(d, "shop", "data", "n1")
	d.prints("^monday$", "wherry exec data -- cat /data/file")

	d.wherry(snapshotClaim("copy", "32Mi", "found"), "apply", "-f", "-")
	mount(d, "shop", "copy", "n2")
	d.sh(testbed.Client, "wherry volume snapshot copy on-n2")
	d.check(d.bed.PowerOff(t.Context(), "n2"))
	d.sh(testbed.Client, "wherry delete node n2")
	problem("volumesnapshot shop/on-n2: SnapshotLost")
	d.sh(testbed.Client, "wherry delete volumesnapshots --all")
	d.awaitNoSnapshots()
}
