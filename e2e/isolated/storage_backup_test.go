package isolated

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestBackups backs up to a disk at another node, and restores in every way that needs no new cluster.
func TestBackups(t *testing.T) {
	d := harness.WithBusybox(t, harness.OwnBed(t, "backups", 1, 2, ""))
	const configure, write = "wherry backup configure --passphrase-file - <<<secret ", "wherry exec db-0 -- sh -c 'echo $0 >/data/file' "
	d.Sh(testbed.Client, `wherry cordon n2; wherry create namespace shop; wherry config set-context --current --namespace shop
		wherry create secret generic login --from-literal=word=hidden; wherry create service clusterip db --tcp=80`)
	d.Sh(testbed.Client, fixture.Unscheduled)
	d.Wherry(fixture.Database, "apply", "-f", "-")
	d.Soon(testbed.Client, "", "sh", "-c", write+"one")
	d.AwaitStamps("shop", "data-db-0")

	checkKilledImport := killImport(d)

	d.Fails("not set up", "wherry backup now")
	d.Fails("node n2: .*mount its disk", configure+"n2:/var/usb")
	for _, host := range []string{"c1", "n1", "n2"} {
		d.Sh(host, "mkdir /var/usb")
	}
	d.Fails("node n1: /var/usb is not the directory", configure+"/var/usb")
	d.Sh("c1", "rmdir /var/usb") // it is still empty
	d.Prints("node n1 can use the repository", configure+"n2:/var/usb")
	d.Fails("wrong passphrase", "wherry backup configure --passphrase-file - n2:/var/usb <<<other")
	d.Fails("must be never, or a schedule", "wherry annotate pvc data-db-0 wherry.dev/backup-schedule=nightly")
	d.Prints("claim shop/data-db-0: backup", "wherry backup now")
	first := d.Sh(testbed.Client, "wherry history pvc/data-db-0 | awk '/repository/ { id = $1 } END { print id }'")
	d.Sh(testbed.Client, write+"two; wherry backup now data-db-0; "+write+"three")

	// The commands of the manual, with nothing but restic and the passphrase.
	page, err := os.ReadFile("../../docs/reference/backups.md")
	d.Check(err)
	commands := regexp.MustCompile("(?s)## Restoring without Wherry.*?```sh\n(.*?)```").FindSubmatch(page)[1]
	d.Sh("n2", "export HOME=/var/tmp; echo secret >passphrase\n"+strings.ReplaceAll(string(commands), "/mnt/usb/wherry", "/var/usb")+
		"grep -x two restored/data/file")

	d.Fails("(?s)nothing is missing.* --to "+first, "wherry restore pvc/data-db-0 --yes")
	d.Fails("(?s)Stops the pods: db-0.*--yes", "wherry restore pvc/data-db-0 --to last-backup")
	d.Prints("(?s)go to the trash.*restored backup", "wherry restore pvc/data-db-0 --to last-backup --yes")
	d.Has("db-0", "two")
	d.Restore("pvc/data-db-0 --to before-restore --as replaced")
	d.Prints("\nthree$", fixture.Exported("replaced"))
	d.Prints("\none$", "wherry restore pvc/data-db-0 --yes --as old --to "+first+"; "+fixture.Exported("old"))

	d.AwaitStamps("shop", "data-db-0", "replaced", "old")
	d.Sh(testbed.Client, "wherry delete namespace shop; wherry backup now cluster")
	if out := d.Restore("--namespace shop"); !regexp.MustCompile("Creates: .*statefulset/db").MatchString(out) {
		t.Errorf("the restore of the namespace does not name its StatefulSet:\n%s", out)
	}
	d.Has("db-0", "two")
	d.Prints("hidden", "wherry get service db; wherry get secret login -o jsonpath={.data.word} | base64 -d")

	d.Sh("n2", "mv /var/usb /var/unmounted; mkdir /var/usb")
	d.Fails("is its disk mounted", "wherry backup now")
	d.Sh("n2", "rmdir /var/usb; mv /var/unmounted /var/usb")
	d.Prints("(?s)restored and compared.*state: good", "wherry backup now; wherry backup drill")
	d.Prints(`data-db-0 .* ago .* ago +used by db-0`, "wherry volume list")
	d.Prints(`drill_last_success_timestamp_seconds\{namespace="shop",persistentvolumeclaim="data-db-0"\} [1-9]`,
		"wherry get --raw /metrics")
	d.Prints("were removed", "wherry backup forget data-db-0")
	d.Fails("claim data-db-0 exists", "wherry backup forget data-db-0")

	pack := d.Sh("n2", "ls /var/usb/shop_data-db-0_*/data/*/* | sed -n 1p")
	content := []byte(d.On("n2", "", "cat", pack))
	content[20] ^= 1
	d.On("n2", string(content), "sh", "-c", "cat >"+pack)
	d.Fails("claim shop/data-db-0: ", "wherry backup drill data-db-0")
	d.Says(testbed.Client, "the drill of claim shop/data-db-0 failed", "wherry", "get", "events", "--field-selector=reason=DrillFailed")
	d.Sh(testbed.Client, "wherry backup now data-db-0 --new; wherry backup drill data-db-0")

	filesInAndOut(d)
	checkKilledImport()
}

// killImport kills an import in the middle of its upload. It returns the check that nothing is left of it, which
// takes the cluster a while.
func killImport(d *harness.Cluster) (check func()) {
	d.Sh(testbed.Client, `mkfifo upload; wherry volume import killed - --size 16Mi <upload & client=$!
		exec 3>upload; tar -c /etc/hostname >&3
		timeout 300 sh -c 'until wherry get pv -o yaml | grep -q Receiving; do sleep 0.2; done'
		kill -KILL $client`)
	return func() {
		harness.Eventually(d, func() error {
			if left := d.Sh(testbed.Client, "wherry get pv,pvc -A; wherry volume list -A"); strings.Contains(left, "killed") {
				return fmt.Errorf("the killed import has left:\n%s", left)
			}
			return nil
		})
	}
}

// filesInAndOut imports, copies, adopts and exports files with every attribute.
func filesInAndOut(d *harness.Cluster) {
	d.Sh(testbed.Client, `mkdir in; cd in; echo imported >file; chown 70:71 file; chmod 4750 file; ln file hard; ln -s /nowhere soft
		truncate -s 100M holes; echo end >>holes; mkfifo fifo
		touch tagged; tar -cf ../tagged.tar --format=pax --pax-option=SCHILY.xattr.user.color:=red tagged; tar -xf ../tagged.tar --xattrs`)
	d.Fails("pass --size", "wherry volume import files in")
	d.Prints("imported in", "wherry volume import files in --size 16Mi; "+fixture.Exported("files"))
	d.Fails("incomplete", "tar -c in/file in/soft | head -c 1024 | wherry volume import files -")
	d.Fails("do not fit", "tar -c in/holes | wherry volume import files -")
	d.Fails("is in use", "wherry volume import data-db-0 in")
	d.Fails("do not fit", "tar -c in/holes | wherry volume import tiny - --size 16Mi")
	d.Fails("not found", "wherry get pvc tiny")

	d.Sh(testbed.Client, "wherry uncordon n2")
	d.Wherry(harness.PodYAML("copy", "n2", harness.BusyboxImage, "command: [sleep, '100000']",
		"volumeMounts: [{name: data, mountPath: /data}]",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: copy}}]")+`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: copy}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, dataSource: {kind: PersistentVolumeClaim, name: files}}`,
		"apply", "-f", "-")
	d.Has("copy", "imported")
	d.Prints("\nimported$", fixture.Exported("copy"))
	d.Prints(`^\./ ./fifo ./file ./hard ./holes ./soft ./tagged$`, "wherry volume export copy - 2>/dev/null | tar -t | xargs")
	volume := d.Sh(testbed.Client, "wherry get pvc copy -o jsonpath={.spec.volumeName}")
	d.Sh(testbed.Client, "wherry delete pod/copy pvc/copy")
	d.AwaitTrash(volume)
	d.Says(testbed.Client, "volume "+volume, "wherry", "volume", "list")
	d.Restore("pvc/adopted --to " + volume)
	d.Sh(testbed.Client, fixture.Exported("adopted")+`; wherry volume export adopted out
		list() { (cd $1; stat -c '%N %F %u %g %a %h %s %Y' *; cksum file holes); }; diff <(list in) <(list out)
		(($(stat -c %b out/holes) < 1000 && $(stat -c %a out) == 700))`)
	d.Prints("user.color=red", "tar -c --xattrs out/tagged")
}
