package suites

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestOffsiteRestore backs up two PostgreSQL servers under load, on ext4 and on XFS, and then wipes every machine. One node returns
// under its name, and the other under a new name. The manifests are applied between the steps.
func TestOffsiteRestore(t *testing.T) {
	fixture.NeedsPrograms(t)
	d := &harness.Cluster{T: t, Bed: harness.NewBedWith(t, testbed.Options{Name: "offsite", Members: 1, Nodes: 2,
		NodeConfig: "volume-dir: /var/volumes\n"})}
	stop, err := harness.ServeRegistry(t.Context(), d.Bed, harness.Shared.Registry)
	d.Check(err)
	defer stop()
	fixture.NewS3(d)
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=backup-max-pause=10m")
	var databases []*fixture.Postgres
	for i, system := range []string{"ext4", "xfs"} {
		d.Check(d.Bed.Stop(t.Context(), harness.Nodes[i], ""))
		d.Sh(harness.Nodes[i], "truncate -s 2G disk; mkfs."+system+" -q disk; mount -o loop disk /var/volumes; mkdir /var/volumes/volumes")
		d.Start(harness.Nodes[i])
		d.Sh(testbed.Client, "wherry create namespace "+system+"; wherry cordon "+harness.Nodes[1-i])
		db := &fixture.Postgres{Cluster: d, Namespace: system}
		db.Start("n1", "")
		d.Sh(testbed.Client, "wherry uncordon "+harness.Nodes[1-i])
		databases = append(databases, db)
	}
	d.Fails("nothing was changed", "wherry backup configure "+fixture.S3Address+strings.Replace(fixture.S3Flags, "=me", "=other", 1))
	d.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags)
	rows := make([]string, len(databases))
	for range 3 {
		for i, db := range databases {
			db.Check("a backup")
			rows[i], err = db.Sh("", fixture.Acknowledged)
			d.Check(err)
		}
		d.Prints("(?s)claim ext4/[^\n]*in two passes.*claim xfs/[^\n]*from a clone", "wherry backup now >said; sort said")
		t.Log(d.Sh(testbed.Client, "cat said"))
	}
	d.Sh(testbed.Client, "wherry backup drill")
	d.Wherry(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "small", "namespace": "xfs"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}`, "create", "-f", "-")
	d.Fails("claim small has 16Mi, but the data need", "wherry -n xfs restore pvc/data-postgres-0 --to last-backup --as small --yes")

	for _, host := range []string{"c1", "n1", "n2"} {
		d.Check(d.Bed.Kill(t.Context(), host, ""))
		if host != "c1" {
			d.Sh(host, "noded clean --data; umount /var/volumes; rm disk")
		}
		d.Sh(host, "rm -rf /var/lib/wherry/* /var/volumes /etc/wherry/admin.kubeconfig")
	}
	d.Sh("c1", "controld init")
	d.Start("c1")
	d.Sh("c1", "wherry backup configure "+fixture.S3Address+fixture.S3Flags+"2>&1 | grep 'backups of another cluster'")
	d.Lose("c1")
	restore := "wherry cluster restore --repository " + fixture.S3Address + fixture.S3Flags
	d.Sh("c1", strings.Replace(restore, "echo secret", "echo other", 1)+"2>&1 | grep 'wrong passphrase; nothing was changed'")
	d.Sh("c1", restore)
	d.Start("c1")
	for _, db := range databases { // before an apply would create them
		d.Soon(testbed.Client, "", "wherry", "-n", db.Namespace, "get", "secret/login", "service/postgres", "sts/postgres", "pod/client")
	}
	reapply := func() {
		for _, db := range databases {
			d.Reapply(db.Namespace, fixture.PostgresYAML("n1"))
		}
	}
	reapply()
	token := d.Soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "node")
	d.On("n1", token, "sh", "-c", "umask 077; cat >/run/token; noded join c1:7443 --token-file /run/token")
	d.Start("n1")
	reapply()
	_, err = d.Bed.Add(t.Context(), testbed.RoleNode)
	d.Check(err)
	for i, db := range databases {
		harness.Eventually(t, func() error { // before start adds any row
			out, err := db.Sh(rows[i], `cat >/tmp/all; psql "$DB" -Atq -c 'CREATE TEMP TABLE a (n bigint)' -c '\copy a FROM /tmp/all' \
				-c 'SELECT count(*) FROM a JOIN rows USING (n)'`)
			if want := strings.Count(rows[i], "\n"); err == nil && out != fmt.Sprintln(want) {
				t.Fatalf("%s: of %d acknowledged rows, the database has %s", db.Namespace, want, out)
			}
			return err
		})
		db.Start("n1", rows[i])
		db.Check("the restore")
		t.Logf("%s: all %d acknowledged rows are back", db.Namespace, strings.Count(rows[i], "\n"))
	}
	d.Sh(testbed.Client, "wherry backup now")
}

func cutPower(b *fixture.FaultBed) (repair func()) {
	b.Check(b.Bed.PowerOff(b.Context(), "n1"))
	b.Check(b.Bed.PowerOn(b.Context(), "n1"))
	return func() {}
}

func stopRepository(b *fixture.FaultBed) (repair func()) {
	b.Check(b.Server.Close())
	return b.Listen
}

// TestOffsiteFaults kills the node, the leader and the repository while a volume is frozen for a backup, and during a restore.
func TestOffsiteFaults(t *testing.T) {
	b := fixture.NewFaultBed(t, harness.NewBed(t, "offsitefaults", 3, 1, ""))
	d := b.Cluster
	b.Write("first")
	d.Sh(testbed.Client, fixture.Unscheduled+"; wherry backup configure "+fixture.S3Address+fixture.S3Flags+"; wherry backup now")
	first := d.Sh(testbed.Client, "wherry history pvc/data-db-0 | awk '/repository/ { id = $1 } END { print id }'")
	for name, fault := range map[string]func() func(){
		"noded":      b.KillNoded,
		"power":      func() func() { return cutPower(b) },
		"leader":     b.KillLeader,
		"repository": func() func() { return stopRepository(b) },
	} {
		t.Log(name)
		b.DuringBackup(fault, name)
		d.Sh(testbed.Client, "wherry backup now data-db-0")
		b.Write("unsaved")
		b.DuringRestore(fault)
		b.AwaitSessions() // the pod runs only after the interrupted restore has succeeded or failed
		d.Sh(testbed.Client, "wherry restore pvc/data-db-0 --to last-backup --yes")
		d.Has("db-0", name)
	}
	d.Prints("\nfirst$", "wherry backup drill; wherry restore pvc/data-db-0 --yes --as old --to "+first+"; "+fixture.Exported("old"))

	d.Sh(testbed.Client, "wherry exec db-0 -- dd of=/data/holes bs=1M seek=1000000; timeout 20 wherry backup now data-db-0 || true")
	d.Prints("data-db-0 .* running", "wherry backup list")
	d.Sh(testbed.Client, `wherry exec db-0 -- rm /data/holes; wherry annotate pvc/data-db-0 wherry.dev/backup-schedule=never
		timeout 300 wherry backup now old; wherry annotate pvc/data-db-0 wherry.dev/backup-schedule-`)

	const newest = "wherry history pvc/data-db-0 2>/dev/null | awk '/repository/ && !n++ { print $1 }'"
	count := func() string { return d.Sh(testbed.Client, newest) }
	before := count()
	d.Sh(testbed.Client, `wherry -n kube-system patch configmap wherry -p 'data: {backup-schedule: "* * * * *"}'`)
	harness.Eventually(t, func() error {
		if count() == before {
			return errors.New("the schedule has made no backup")
		}
		return nil
	})
}
