package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const postgresImage = "example.test/postgres:1"

// writePostgres writes the archive postgres.tar.
func writePostgres(dir string) error {
	programs, err := testimage.FromTar(os.Getenv("WHERRY_PROGRAMS"))
	if err != nil {
		return fmt.Errorf("$WHERRY_PROGRAMS, which `make suite NAME=vm` sets: %w", err)
	}
	spec, err := testimage.BusyboxSpec()
	if err != nil {
		return err
	}
	spec.Base = programs
	image, err := testimage.Build(spec)
	if err != nil {
		return err
	}
	return testimage.WriteFile(filepath.Join(dir, "postgres.tar"), testimage.WriteDocker, map[string]*testimage.Image{postgresImage: image})
}

// postgresShell prepares a shell for PostgreSQL's programs.
const postgresShell = `export PATH=$PATH:$(echo /usr/lib/postgresql/*/bin) PGHOST=127.0.0.1 PGUSER=app PGDATABASE=postgres; `

// startPostgres starts the pod "db" in a user namespace, on the claim "data".
func (m *machine) startPostgres() {
	m.t.Helper()
	m.apply(`
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  terminationGracePeriodSeconds: 1
  hostUsers: false
  automountServiceAccountToken: false
  securityContext: {runAsUser: 1000, runAsGroup: 1000}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: main
    image: ` + postgresImage + `
    command: [sh, -ec]
    args:
    - |
      ` + postgresShell + `
      test -e /data/db/PG_VERSION || initdb -D /data/db -U app --auth=trust --locale=C --data-checksums
      exec postgres -D /data/db -c unix_socket_directories=/tmp -c shared_buffers=16MB -c min_wal_size=32MB -c max_wal_size=64MB
    volumeMounts: [{name: data, mountPath: /data}]`)
	m.is("accepting connections", inPostgres("pg_isready"))
}

// inPostgres returns the command that runs a script in the pod "db". The script has no single quotes.
func inPostgres(script string) string {
	return "wherry exec db -- sh -ec '" + postgresShell + script + "'"
}

// transactions returns the number of transactions of pgbench, once it is above a number.
func (m *machine) transactions(above int) (n int) {
	m.t.Helper()
	eventually(m.t, func() error {
		out, err := m.try(inPostgres(`psql -Atc "SELECT count(*) FROM pgbench_history"`))
		if err != nil {
			return err
		}
		if _, err := fmt.Sscan(out, &n); err != nil || n > above {
			return err
		}
		return fmt.Errorf("%d transactions, want more than %d", n, above)
	})
	return n
}

// checkPostgres checks that the database is consistent, and has from first to last transactions.
func (m *machine) checkPostgres(first, last int) {
	m.t.Helper()
	m.run(inPostgres("pg_amcheck --install-missing --heapallindexed -r pgbench_*"))
	const sums = `SELECT sum(abalance) FROM pgbench_accounts UNION SELECT sum(tbalance) FROM pgbench_tellers
		UNION SELECT sum(bbalance) FROM pgbench_branches UNION SELECT sum(delta) FROM pgbench_history`
	if out := m.run(inPostgres(`psql -Atc "` + sums + `"`)); len(strings.Fields(out)) != 1 {
		m.t.Errorf("the tables have different sums: %q", out)
	}
	n := m.transactions(0)
	m.t.Logf("the database has %d transactions", n)
	if n < first || n > last {
		m.t.Errorf("want %d to %d transactions", first, last)
	}
}

// killInSnapshot kills noded while it copies the dm-snapshot for the VolumeSnapshot "second".
const killInSnapshot = `noded=$(systemctl show -p MainPID --value noded)
wherry apply -f - <<'EOF' &
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: second}
spec: {source: {persistentVolumeClaimName: data}}
EOF
until dmsetup table | grep -q snapshot-origin; do :; done
kill -9 $noded
wait`

// TestSnapshotsOnExt4 takes snapshots and a backup of PostgreSQL under load, with a limit for the pause that no frozen copy could keep.
func TestSnapshotsOnExt4(t *testing.T) {
	m := bootWith(t, installed, writePostgres)
	cluster(m, m)
	m.runWithin(3*patience, "wherry image import postgres.tar")
	m.configure("backup-max-pause: 1ms, backup-schedule: never")
	m.apply(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}`)
	m.startPostgres()
	m.run(inPostgres("pgbench -iq; pgbench -n -c 2 -T 3600 >/dev/null 2>&1 &"))
	onlyLinear := func() {
		t.Helper()
		m.is("<linear>", `echo "<$(dmsetup table | cut -d' ' -f4)>"`)
		m.is("<1>", `echo "<$(losetup --list -n | wc -l)>"`)
	}
	onlyLinear()

	first := m.transactions(100)
	m.run("wherry volume snapshot data first")
	last := m.transactions(first)
	onlyLinear()

	m.run(killInSnapshot)
	m.is("true", "wherry get volumesnapshot second -o 'jsonpath={.status.readyToUse}'")
	onlyLinear()
	const dir = "/var/lib/wherry/noded/persistent"
	if files := m.run("find " + dir + "/new " + dir + "/snapshots -type f"); len(strings.Fields(files)) != 4 {
		t.Errorf("want an image and a note for each snapshot, got:\n%s", files)
	}
	taken := m.run("journalctl -u noded -o cat | grep 'took a snapshot'")
	t.Log(taken)
	if strings.Count(taken, "dm-snapshot") != 2 {
		t.Error("want two dm-snapshots")
	}

	m.run(`wherry patch pvc data -p '{"spec":{"resources":{"requests":{"storage":"384Mi"}}}}'`)
	m.is("384Mi", "wherry get pvc data -o 'jsonpath={.status.capacity.storage}'")

	m.run("mkdir /srv/backups && echo secret | wherry backup configure " + m.name + ":/srv/backups --passphrase-file -")
	beforeBackup := m.transactions(last)
	said := m.run("wherry backup now data 2>&1")
	t.Log(said)
	if !strings.Contains(said, "from a clone") {
		t.Error("want a backup from a clone")
	}
	afterBackup := m.transactions(m.transactions(0)) // the load has survived everything
	onlyLinear()

	m.run("wherry delete pod db")
	m.is("No devices found", "dmsetup ls")
	m.run("for image in " + dir + "/snapshots/*/image; do e2fsck -fn $image || exit; done")
	m.run("wherry restore pvc/data --to last-backup --yes")
	m.startPostgres()
	m.checkPostgres(beforeBackup, afterBackup)

	m.run("wherry delete pod db && wherry restore pvc/data --to first --yes")
	m.startPostgres()
	m.checkPostgres(first, last)

	m.run("systemctl stop noded && noded clean")
	m.is("No devices found", "dmsetup ls")
}
