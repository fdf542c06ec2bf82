package e2e

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// sh runs a bash script on a host; it must succeed.
func (d *disaster) sh(host, script string) string {
	d.Helper()
	return strings.TrimSpace(d.on(host, "", "bash", "-ec", "exec 2>&1; cd /var/tmp; "+script))
}

// prints runs a script on the client host. It must succeed, and print a match of a regular expression.
func (d *disaster) prints(want, script string) {
	d.Helper()
	if out := d.sh(testbed.Client, script); !regexp.MustCompile(want).MatchString(out) {
		d.Fatalf("%s prints\n%s\nwithout %q", script, out, want)
	}
}

// fails is like prints for a command that must fail.
func (d *disaster) fails(want, command string) {
	d.Helper()
	d.prints(want, "! "+command)
}

// unscheduled turns the schedules off, so that a test has the same backups at every time of day.
const unscheduled = "wherry -n kube-system create configmap wherry --from-literal=backup{,-drill}-schedule=never"

// TestBackups backs up to a disk at another node, and restores in every way that needs no new cluster.
func TestBackups(t *testing.T) {
	d := withBusybox(t, ownBed(t, "backups", 1, 2, ""))
	const configure, write = "wherry backup configure --passphrase-file - <<<secret ", "wherry exec db-0 -- sh -c 'echo $0 >/data/file' "
	d.sh(testbed.Client, `wherry cordon n2; wherry create namespace shop; wherry config set-context --current --namespace shop
		wherry create secret generic login --from-literal=word=hidden; wherry create service clusterip db --tcp=80`)
	d.sh(testbed.Client, unscheduled)
	d.wherry(database, "apply", "-f", "-")
	d.soon(testbed.Client, "", "sh", "-c", write+"one")

	checkKilledImport := killImport(d)

	d.fails("not set up", "wherry backup now")
	d.fails("node n2: .*mount its disk", configure+"n2:/var/usb")
	for _, host := range []string{"c1", "n1", "n2"} {
		d.sh(host, "mkdir /var/usb")
	}
	d.fails("node n1: /var/usb is not the directory", configure+"/var/usb")
	d.sh("c1", "rmdir /var/usb") // it is still empty
	d.prints("node n1 can use the repository", configure+"n2:/var/usb")
	d.fails("wrong passphrase", "wherry backup configure --passphrase-file - n2:/var/usb <<<other")
	d.fails("must be never, or a schedule", "wherry annotate pvc data-db-0 wherry.dev/backup-schedule=nightly")
	d.prints("claim shop/data-db-0: backup", "wherry backup now")
	first := d.sh(testbed.Client, "wherry backup list data-db-0 2>/dev/null | awk 'NR == 2 { print $3 }'")
	d.sh(testbed.Client, write+"two; wherry backup now data-db-0; "+write+"three")

	// The commands of the manual, with nothing but restic and the passphrase.
	page, err := os.ReadFile("../docs/backup.md")
	d.check(err)
	commands := regexp.MustCompile("(?s)## Without Wherry.*?```sh\n(.*?)```").FindSubmatch(page)[1]
	d.sh("n2", "export HOME=/var/tmp; echo secret >passphrase\n"+strings.ReplaceAll(string(commands), "/mnt/usb/wherry", "/var/usb")+
		"grep -x two restored/data/file")

	d.fails("in use by db-0", "wherry backup restore data-db-0")
	d.prints("in the trash", "wherry backup restore data-db-0 --evict")
	d.has("db-0", "two")
	d.prints("\nthree$", "wherry volume undelete data-db-0-replaced; "+exported("data-db-0-replaced"))
	d.prints("\none$", "wherry backup restore data-db-0 --as old --at "+first+"; "+exported("old"))

	d.sh(testbed.Client, "wherry delete namespace shop; wherry backup now cluster")
	d.prints("statefulset/db created", "wherry backup restore --namespace shop")
	d.has("db-0", "two")
	d.prints("hidden", "wherry get service db; wherry get secret login -o jsonpath={.data.word} | base64 -d")

	d.sh("n2", "mv /var/usb /var/unmounted; mkdir /var/usb")
	d.fails("is its disk mounted", "wherry backup now")
	d.sh("n2", "rmdir /var/usb; mv /var/unmounted /var/usb")
	d.prints("(?s)restored and compared.*state: good", "wherry backup now; wherry backup drill")
	d.prints(`data-db-0 .* ago .* ago +used by db-0`, "wherry volume list")
	d.prints(`drill_last_success_timestamp_seconds\{namespace="shop",persistentvolumeclaim="data-db-0"\} [1-9]`,
		"wherry get --raw /metrics")
	d.prints("were removed", "wherry backup forget data-db-0")
	d.fails("claim data-db-0 exists", "wherry backup forget data-db-0")

	pack := d.sh("n2", "ls /var/usb/shop_data-db-0_*/data/*/* | sed -n 1p")
	content := []byte(d.on("n2", "", "cat", pack))
	content[20] ^= 1
	d.on("n2", string(content), "sh", "-c", "cat >"+pack)
	d.fails("claim shop/data-db-0: ", "wherry backup drill data-db-0")
	d.says(testbed.Client, "the drill of claim shop/data-db-0 failed", "wherry", "get", "events", "--field-selector=reason=DrillFailed")
	d.sh(testbed.Client, "wherry backup now data-db-0 --new; wherry backup drill data-db-0")

	filesInAndOut(d)
	checkKilledImport()
}

// killImport kills an import in the middle of its upload. It returns the check that nothing is left of it, which
// takes the cluster a while.
func killImport(d *disaster) (check func()) {
	d.sh(testbed.Client, `mkfifo upload; wherry volume import killed - --size 16Mi <upload & client=$!
		exec 3>upload; tar -c /etc/hostname >&3
		timeout 300 sh -c 'until wherry get pv -o yaml | grep -q Receiving; do sleep 0.2; done'
		kill -KILL $client`)
	return func() {
		eventually(d, func() error {
			if left := d.sh(testbed.Client, "wherry get pv,pvc -A; wherry volume list -A"); strings.Contains(left, "killed") {
				return fmt.Errorf("the killed import has left:\n%s", left)
			}
			return nil
		})
	}
}

// exported returns a script that prints the file of a claim.
func exported(claim string) string {
	return "wherry wait --timeout=5m --for=jsonpath={.status.phase}=Bound pvc/" + claim + "; wherry volume export " + claim +
		" - | tar -xO ./file"
}

// filesInAndOut imports, copies, adopts and exports files with every attribute.
func filesInAndOut(d *disaster) {
	d.sh(testbed.Client, `mkdir in; cd in; echo imported >file; chown 70:71 file; chmod 4750 file; ln file hard; ln -s /nowhere soft
		truncate -s 100M holes; echo end >>holes; mkfifo fifo
		touch tagged; tar -cf ../tagged.tar --format=pax --pax-option=SCHILY.xattr.user.color:=red tagged; tar -xf ../tagged.tar --xattrs`)
	d.fails("pass --size", "wherry volume import files in")
	d.prints("imported in", "wherry volume import files in --size 16Mi; "+exported("files"))
	d.fails("incomplete", "tar -c in/file in/soft | head -c 1024 | wherry volume import files -")
	d.fails("do not fit", "tar -c in/holes | wherry volume import files -")
	d.fails("is in use", "wherry volume import data-db-0 in")
	d.fails("do not fit", "tar -c in/holes | wherry volume import tiny - --size 16Mi")
	d.fails("not found", "wherry get pvc tiny")

	d.sh(testbed.Client, "wherry uncordon n2")
	d.wherry(podYAML("copy", "n2", busyboxImage, "command: [sleep, '100000']", "volumeMounts: [{name: data, mountPath: /data}]",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: copy}}]")+`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: copy}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, dataSource: {kind: PersistentVolumeClaim, name: files}}`,
		"apply", "-f", "-")
	d.has("copy", "imported")
	d.prints("\nimported$", exported("copy"))
	d.prints(`^\./ ./fifo ./file ./hard ./holes ./soft ./tagged$`, "wherry volume export copy - 2>/dev/null | tar -t | xargs")
	volume := d.sh(testbed.Client, "wherry get pvc copy -o jsonpath={.spec.volumeName}")
	d.sh(testbed.Client, "wherry delete pod/copy pvc/copy")
	d.awaitTrash(volume)
	d.says(testbed.Client, "volume "+volume, "wherry", "volume", "list")
	d.volume(unlistedNode, "adopt", volume, "adopted")
	d.sh(testbed.Client, exported("adopted")+`; wherry volume export adopted out
		list() { (cd $1; stat -c '%N %F %u %g %a %h %s %Y' *; cksum file holes); }; diff <(list in) <(list out)
		(($(stat -c %b out/holes) < 1000 && $(stat -c %a out) == 700))`)
	d.prints("user.color=red", "tar -c --xattrs out/tagged")
}
