package isolated

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// checkRefusal runs a command of wherry that must fail with the given words.
func checkRefusal(d *harness.Cluster, words string, args ...string) {
	d.Helper()
	out, err := d.Try(testbed.Client, "", append([]string{"wherry", "volume"}, args...)...)
	if err == nil || !strings.Contains(err.Error(), words) {
		d.Errorf("%q: %v %s, want %q", args, err, out, words)
	}
}

// unlistedNode is what a command prints if a node has not listed its deleted volumes in time.
const unlistedNode = "deleted volumes on node"

// TestVolumeSafety exports, imports, moves, deletes and restores the data of a claim, while machines fail. Then the
// cluster and all volumes are lost, and restored from a backup and an export. Finally, a node is removed while another node has a
// copy of its data.
func TestVolumeSafety(t *testing.T) {
	d := harness.WithBusybox(t, harness.OwnBed(t, "safety", 1, 2, ""))
	volume := func(args ...string) string {
		t.Helper()
		return d.On(testbed.Client, "", append([]string{"wherry", "volume"}, args...)...)
	}
	write := func(text string) {
		t.Helper()
		d.Soon(testbed.Client, "", "wherry", "exec", "db-0", "--", "sh", "-c", "echo "+text+" >/data/file")
	}
	const file = "/root/.kube/data.tar"
	d.On(testbed.Client, fixture.Database, "wherry", "apply", "-f", "-")
	write("one")
	d.AwaitStamps("default", "data-db-0")
	volume("export", "data-db-0", file)
	write("two")
	from := strings.TrimSpace(d.On(testbed.Client, "", "wherry", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"))
	to := map[string]string{"n1": "n2", "n2": "n1"}[from]

	checkRefusal(d, "already exists", "export", "data-db-0", file)
	checkRefusal(d, "is in use", "import", "data-db-0", file)
	checkRefusal(d, `nodes "n9" not found`, "import", "old", file, "--size=64Mi", "--node=n9")
	checkRefusal(d, "in use by db-0", "move", "data-db-0", to)
	checkRefusal(d, `nodes "n9" not found`, "move", "data-db-0", "n9", "--evict")
	d.Fails("no restore point", "wherry restore pvc/old --yes")

	// Retained data outlive their PersistentVolume.
	setPolicy := func(pv, policy string) {
		t.Helper()
		d.On(testbed.Client, "", "wherry", "patch", "pv", pv, "-p", `{"spec": {"persistentVolumeReclaimPolicy": "`+policy+`"}}`)
	}
	retain := func(claim string) (pv string) {
		t.Helper()
		pv = strings.TrimSpace(d.On(testbed.Client, "", "wherry", "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}"))
		d.AwaitStamps("default", claim)
		setPolicy(pv, "Retain")
		d.On(testbed.Client, "", "wherry", "delete", "pvc/"+claim, "pv/"+pv)
		d.Says(testbed.Client, "retained, volume "+pv, "wherry", "volume", "list")
		return pv
	}
	volume("import", "old", file, "--size=64Mi", "--node="+to)
	released := strings.TrimSpace(d.On(testbed.Client, "", "wherry", "get", "pvc", "old", "-o", "jsonpath={.spec.volumeName}"))
	d.AwaitStamps("default", "old")
	setPolicy(released, "Retain")
	d.On(testbed.Client, "", "wherry", "delete", "pvc/old")
	d.Says(testbed.Client, "retained, volume "+released, "wherry", "-n", "default", "volume", "list")
	d.Restore("pvc/old")
	d.Says(testbed.Client, "Bound", "wherry", "get", "pvc", "old", "-o", "jsonpath={.status.phase}")
	old := retain("old")
	d.Restore("pvc/old")
	d.Says(testbed.Client, "Retain", "wherry", "get", "pv", old, "-o", "jsonpath={.spec.persistentVolumeReclaimPolicy}")
	setPolicy(old, "Delete")
	d.On(testbed.Client, harness.PodYAML("old", "", harness.BusyboxImage, "command: [sleep, '100000']",
		"volumeMounts: [{name: data, mountPath: /data}]",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: old}}]"), "wherry", "apply", "-f", "-")
	d.Has("old", "one")

	// The new node and the control plane fail during the move. The node's older data of the volume must be kept.
	pv := d.On(testbed.Client, "", "wherry", "get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}")
	dir := "/var/lib/wherry/noded/persistent/volumes/" + strings.TrimSpace(pv)
	d.On(to, "", "sh", "-c", "mkdir "+dir+"; truncate -s 64M "+dir+"/image")
	if err := d.Bed.Kill(t.Context(), to, ""); err != nil {
		t.Fatal(err)
	}
	checkRefusal(d, "continues without this command", "move", "data-db-0", to, "--evict", "--timeout=5s")
	if err := d.Bed.Kill(t.Context(), "c1", ""); err != nil {
		t.Fatal(err)
	}
	d.Start("c1")
	d.Start(to)
	d.Has("db-0", "two")
	d.Says(testbed.Client, to, "wherry", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}")
	older := d.Soon(testbed.Client, "", "sh", "-c",
		"wherry volume list | grep ' data-db-0 .* before restore,' | grep -o 'pvc-[[:alnum:]-]*'")
	d.Restore("pvc/older --to " + strings.TrimSpace(older))

	d.AwaitStamps("default", "data-db-0", "old")
	d.On(testbed.Client, "", "wherry", "delete", "statefulset/db", "pod/old", "pvc/data-db-0", "pvc/old")
	d.AwaitTrash(strings.TrimSpace(pv), old)
	d.Says(testbed.Client, "deleted, kept until", "wherry", "volume", "list")
	d.Restore("pvc/data-db-0")
	d.Wherry(fixture.Database, strings.Fields("apply -f -"+harness.GitOps)...)
	d.Has("db-0", "two")
	d.Volume(unlistedNode, "purge", "old")
	d.Says(testbed.Client, "removed the data of claim default/old", "wherry", "get", "events", "--field-selector=reason=VolumeDataRemoved")
	d.Says(testbed.Client, "before move, kept until", "wherry", "volume", "list")

	volume("purge", retain("older"))
	volume("purge", "older")
	if out := volume("list"); !strings.Contains(out, "used by db-0") || strings.Contains(out, "deleted") {
		t.Errorf("the list is\n%s", out)
	}

	const (
		all    = "/root/.kube/all.wherry"
		latest = "/root/.kube/latest.tar"
		secret = "--passphrase-file=-"
	)
	d.On(testbed.Client, "a passphrase\n", "wherry", "cluster", "backup", all, secret)
	volume("export", "data-db-0", latest)
	state, err := d.Bed.ReadFile(testbed.Client, "/etc/wherry/kube/all.wherry")
	if err != nil {
		t.Fatal(err)
	}
	d.Lose("c1")
	for _, n := range harness.Nodes {
		if err := d.Bed.Kill(t.Context(), n, ""); err != nil {
			t.Fatal(err)
		}
		d.On(n, "", "sh", "-c", "rm -rf /var/lib/wherry/noded/persistent/volumes/*")
		if err := d.Bed.PowerOff(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.Bed.WriteFile("c1", "/etc/wherry/backup", state, 0o600); err != nil {
		t.Fatal(err)
	}
	d.On("c1", "a passphrase\n", "wherry", "cluster", "restore", "/etc/wherry/backup", secret)
	d.Start("c1")
	d.Reapply("default", fixture.Database)
	for _, n := range harness.Nodes {
		if err := d.Bed.PowerOn(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.Bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Fatal(err)
	}
	d.Reapply("default", fixture.Database)
	const noSession = "if the machine is lost for good" // the restored state has the nodes as Ready before they connect
	d.Volume(noSession, "import", "data-db-0", latest)
	d.Has("db-0", "two")

	// The claim's node is removed, and the other node has a copy.
	from = strings.TrimSpace(d.On(testbed.Client, "", "wherry", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"))
	to = map[string]string{"n1": "n2", "n2": "n1"}[from]
	d.On(to, d.On(from, "", "sh", "-c", "sync; cat "+dir+"/image"), "sh", "-c", "mkdir "+dir+"; cat >"+dir+"/image")
	d.On(testbed.Client, "", "wherry", "cluster", "nodes", "remove", from)
	d.Reapply("default", fixture.Database)
	checkRefusal(d, "the node of claim data-db-0 is gone", "import", "data-db-0", latest)
	out := d.On(testbed.Client, "", "sh", "-c", "wherry volume move data-db-0 "+to+" --evict 2>&1")
	if !strings.Contains(out, "which may be older") {
		t.Errorf("the move says %q", out)
	}
	d.Has("db-0", "two")
}
