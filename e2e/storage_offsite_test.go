package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	s3Address = "s3:http://client:9000/home"
	s3Flags   = ` --passphrase-file <(echo secret) --login-file <(echo AWS_ACCESS_KEY_ID=me; echo AWS_SECRET_ACCESS_KEY=key) `
)

// s3 is an S3 server on the client host, whose requests can be held up.
type s3 struct {
	*disaster
	handler http.Handler
	server  *http.Server
	hold    atomic.Pointer[func(*http.Request)]
}

func newS3(d *disaster) *s3 {
	s := &s3{disaster: d, handler: gofakes3.New(s3mem.New()).Server()}
	s.listen()
	d.Cleanup(func() { s.server.Close() })
	return s
}

func (s *s3) listen() {
	l, err := s.bed.Listen(s.Context(), testbed.Client, "tcp", ":9000")
	s.check(err)
	s.server = &http.Server{Handler: s, ReadHeaderTimeout: attempt}
	go s.server.Serve(l) //nolint:errcheck // until it is closed
}

func (s *s3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !strings.Contains(r.Header.Get("Authorization"), "Credential=me/") {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	if hold := s.hold.Load(); hold != nil {
		(*hold)(r)
	}
	s.handler.ServeHTTP(w, r)
}

func needsOffsite(t *testing.T) {
	if os.Getenv("WHERRY_OFFSITE") == "" {
		t.Skip("`make suite NAME=backup` runs this test")
	}
}

// TestOffsiteRestore backs up two PostgreSQL servers under load, on ext4 and on XFS, and then wipes every machine. One node returns
// under its name, and the other under a new name. The manifests are applied between the steps.
func TestOffsiteRestore(t *testing.T) {
	needsOffsite(t)
	needsPrograms(t)
	d := &disaster{T: t, bed: newBedWith(t, testbed.Options{Name: "offsite", Members: 1, Nodes: 2,
		NodeConfig: "volume-dir: /var/volumes\n"})}
	stop, err := serveRegistry(t.Context(), d.bed, suite.registry)
	d.check(err)
	defer stop()
	newS3(d)
	d.sh(testbed.Client, unscheduled+" --from-literal=backup-max-pause=10m")
	var databases []*postgres
	for i, system := range []string{"ext4", "xfs"} {
		d.check(d.bed.Stop(t.Context(), nodes[i], ""))
		d.sh(nodes[i], "truncate -s 2G disk; mkfs."+system+" -q disk; mount -o loop disk /var/volumes; mkdir /var/volumes/volumes")
		d.start(nodes[i])
		d.sh(testbed.Client, "wherry create namespace "+system+"; wherry cordon "+nodes[1-i])
		db := &postgres{disaster: d, namespace: system}
		db.start("n1", "")
		d.sh(testbed.Client, "wherry uncordon "+nodes[1-i])
		databases = append(databases, db)
	}
	d.fails("nothing was changed", "wherry backup configure "+s3Address+strings.Replace(s3Flags, "=me", "=other", 1))
	d.sh(testbed.Client, "wherry backup configure "+s3Address+s3Flags)
	rows := make([]string, len(databases))
	for range 3 {
		for i, db := range databases {
			db.check("a backup")
			rows[i], err = db.sh("", acknowledged)
			d.check(err)
		}
		d.prints("(?s)claim ext4/[^\n]*in two passes.*claim xfs/[^\n]*from a clone", "wherry backup now >said; sort said")
		t.Log(d.sh(testbed.Client, "cat said"))
	}
	d.sh(testbed.Client, "wherry backup drill")
	d.wherry(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "small", "namespace": "xfs"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}`, "create", "-f", "-")
	d.fails("claim small has 16Mi, but the data need", "wherry -n xfs backup restore data-postgres-0 --as small")

	for _, host := range []string{"c1", "n1", "n2"} {
		d.check(d.bed.Kill(t.Context(), host, ""))
		if host != "c1" {
			d.sh(host, "noded clean --data; umount /var/volumes; rm disk")
		}
		d.sh(host, "rm -rf /var/lib/wherry/* /var/volumes /etc/wherry/admin.kubeconfig")
	}
	d.sh("c1", "controld init")
	d.start("c1")
	d.sh("c1", "wherry backup configure "+s3Address+s3Flags+"2>&1 | grep 'backups of another cluster'")
	d.lose("c1")
	restore := "wherry cluster restore --repository " + s3Address + s3Flags
	d.sh("c1", strings.Replace(restore, "echo secret", "echo other", 1)+"2>&1 | grep 'wrong passphrase; nothing was changed'")
	d.sh("c1", restore)
	d.start("c1")
	for _, db := range databases { // before an apply would create them
		d.soon(testbed.Client, "", "wherry", "-n", db.namespace, "get", "secret/login", "service/postgres", "sts/postgres", "pod/client")
	}
	reapply := func() {
		for _, db := range databases {
			d.reapply(db.namespace, postgresYAML("n1"))
		}
	}
	reapply()
	token := d.soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "node")
	d.on("n1", token, "sh", "-c", "umask 077; cat >/run/token; noded join c1:7443 --token-file /run/token")
	d.start("n1")
	reapply()
	_, err = d.bed.Add(t.Context(), testbed.RoleNode)
	d.check(err)
	for i, db := range databases {
		eventually(t, func() error { // before start adds any row
			out, err := db.sh(rows[i], `cat >/tmp/all; psql "$DB" -Atq -c 'CREATE TEMP TABLE a (n bigint)' -c '\copy a FROM /tmp/all' \
				-c 'SELECT count(*) FROM a JOIN rows USING (n)'`)
			if want := strings.Count(rows[i], "\n"); err == nil && out != fmt.Sprintln(want) {
				t.Fatalf("%s: of %d acknowledged rows, the database has %s", db.namespace, want, out)
			}
			return err
		})
		db.start("n1", rows[i])
		db.check("the restore")
		t.Logf("%s: all %d acknowledged rows are back", db.namespace, strings.Count(rows[i], "\n"))
	}
	d.sh(testbed.Client, "wherry backup now")
}

// faultBed is a cluster of three members that backs up a busy volume to S3. Each of its faults returns its repair.
type faultBed struct {
	*s3
	// frozen is a script that succeeds on the node while a backup holds up the writes to the volume.
	frozen string
}

func newFaultBed(t *testing.T, bed *testbed.Testbed) *faultBed {
	b := &faultBed{s3: newS3(withBusybox(t, bed)), frozen: "test -e /run/wherry/frozen"}
	if _, err := b.try("n1", "", "sh", "-c", "cd /var/lib/wherry && echo >a && cp --reflink=always a b"); err == nil {
		b.frozen = "true" // the disk clones files, so no upload happens during a freeze
	}
	const busy = `[sh, -c, "while echo x >>/data/log; do usleep 10000; done"]`
	b.wherry(strings.Replace(database, `[sleep, "100000"]`, busy, 1), "apply", "-f", "-")
	return b
}

// write waits until the pod runs and its volume is not frozen.
func (b *faultBed) write(text string) {
	b.Helper()
	b.soon(testbed.Client, "", "timeout", "60", "wherry", "exec", "db-0", "--", "sh", "-c", "echo "+text+" >/data/file")
}

func (b *faultBed) killNoded() (repair func()) {
	b.check(b.bed.Kill(b.Context(), "n1", ""))
	b.start("n1")
	return func() {}
}

func (b *faultBed) cutPower() (repair func()) {
	b.check(b.bed.PowerOff(b.Context(), "n1"))
	b.check(b.bed.PowerOn(b.Context(), "n1"))
	return func() {}
}

func (b *faultBed) killLeader() (repair func()) {
	host := b.soon(testbed.Client, "", "sh", "-c", "wherry cluster members | grep -i '^c.*leader'")[:2]
	b.check(b.bed.Kill(b.Context(), host, ""))
	return func() { b.start(host) }
}

func (b *faultBed) stopRepository() (repair func()) {
	b.check(b.server.Close())
	return b.listen
}

// duringBackup causes a fault while the volume is frozen, and then writes a text to the volume.
func (b *faultBed) duringBackup(fault func() func(), text string) {
	b.Helper()
	b.during("backup now data-db-0", "PUT", b.frozen, fault, func() { b.write(text) })
	b.awaitSessions()
}

// awaitSessions waits until the cluster has a leader, and every member reaches the node.
func (b *faultBed) awaitSessions() {
	b.Helper()
	for _, member := range []string{"c1", "c2", "c3"} {
		b.soon(member, "", "sh", "-c", "wherry backup list && timeout 60 wherry exec db-0 -- true")
	}
}

// duringRestore causes a fault while the node fills a new volume.
func (b *faultBed) duringRestore(fault func() func()) {
	b.Helper()
	const filling = "ls /var/lib/wherry/noded/persistent/new/*/image"
	b.during("backup restore data-db-0 --evict", "GET", filling, fault, func() {})
}

// TestBackupFaults is the short form of TestOffsiteFaults. Each fault is tied to a request of restic, not to a time.
func TestBackupFaults(t *testing.T) {
	b := newFaultBed(t, ownBed(t, "backupfaults", 3, 1, ""))
	// The pause is so long that only the handling of a fault can thaw the volume.
	b.sh(testbed.Client, unscheduled+" --from-literal=backup-max-pause=10m --from-literal=backup-retention=false")
	b.sh(testbed.Client, "wherry backup configure "+s3Address+s3Flags)
	b.write("first")
	b.awaitSessions()
	b.duringBackup(b.killNoded, "second")
	b.duringBackup(b.killLeader, "saved")
	b.sh(testbed.Client, "wherry backup now data-db-0")
	b.write("unsaved")
	b.duringRestore(b.killNoded)
	b.has("db-0", "saved")
}

// TestOffsiteFaults kills the node, the leader and the repository while a volume is frozen for a backup, and during a restore.
func TestOffsiteFaults(t *testing.T) {
	needsOffsite(t)
	b := newFaultBed(t, newBed(t, "offsitefaults", 3, 1, ""))
	d := b.disaster
	b.write("first")
	d.sh(testbed.Client, unscheduled+"; wherry backup configure "+s3Address+s3Flags+"; wherry backup now")
	first := d.sh(testbed.Client, "wherry backup list data-db-0 2>/dev/null | awk 'NR == 2 { print $3 }'")
	for name, fault := range map[string]func() func(){
		"noded": b.killNoded, "power": b.cutPower, "leader": b.killLeader, "repository": b.stopRepository,
	} {
		t.Log(name)
		b.duringBackup(fault, name)
		d.sh(testbed.Client, "wherry backup now data-db-0")
		b.write("unsaved")
		b.duringRestore(fault)
		b.awaitSessions() // the pod runs only after the interrupted restore has succeeded or failed
		d.sh(testbed.Client, "wherry backup restore data-db-0 --evict")
		d.has("db-0", name)
	}
	d.prints("\nfirst$", "wherry backup drill; wherry backup restore data-db-0 --as old --at "+first+"; "+exported("old"))

	d.sh(testbed.Client, "wherry exec db-0 -- dd of=/data/holes bs=1M seek=1000000; timeout 20 wherry backup now data-db-0 || true")
	d.prints("data-db-0 .* running", "wherry backup list")
	d.sh(testbed.Client, `wherry exec db-0 -- rm /data/holes; wherry annotate pvc/data-db-0 wherry.dev/backup-schedule=never
		timeout 300 wherry backup now old; wherry annotate pvc/data-db-0 wherry.dev/backup-schedule-`)

	count := func() string { return d.sh(testbed.Client, "wherry backup list data-db-0 2>/dev/null | tail -n 1") }
	before := count()
	d.sh(testbed.Client, `wherry -n kube-system patch configmap wherry -p 'data: {backup-schedule: "* * * * *"}'`)
	eventually(t, func() error {
		if count() == before {
			return errors.New("the schedule has made no backup")
		}
		return nil
	})
}

// during runs a command, and causes a fault at its first request for data at which a condition holds on the node. It calls meanwhile
// before the repair.
func (s *s3) during(command, method, condition string, fault func() func(), meanwhile func()) {
	s.Helper()
	reached, release := make(chan struct{}, 100), make(chan struct{})
	s.hold.Store(new(func(r *http.Request) {
		if r.Method == method && strings.Contains(r.URL.Path, "_1/data/") && strings.HasPrefix(r.RemoteAddr, "10.99.2.") {
			if _, err := s.try("n1", "", "sh", "-c", condition); err == nil {
				reached <- struct{}{}
				<-release
			}
		}
	}))
	ended := make(chan string, 1)
	go func() {
		ended <- fmt.Sprint(s.try(testbed.Client, "", "sh", "-c", "timeout 600 wherry "+command+" 2>&1"))
	}()
	select {
	case <-reached:
	case out := <-ended:
		s.Fatalf("%s has ended before the fault: %s", command, out)
	}
	s.hold.Store(nil)
	repair := fault()
	close(release)
	meanwhile()
	repair()
	s.Log(<-ended)
}
