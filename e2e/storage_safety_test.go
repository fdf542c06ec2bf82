package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

// database is a StatefulSet whose pod has a claim.
const database = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 1
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: example.test/busybox:1
        command: [sleep, "100000"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
`

// refuses runs a command of wherry that must fail with the given words.
func (d *disaster) refuses(words string, args ...string) {
	d.Helper()
	out, err := d.try(testbed.Client, "", append([]string{"wherry", "volume"}, args...)...)
	if err == nil || !strings.Contains(err.Error(), words) {
		d.Errorf("%q: %v %s, want %q", args, err, out, words)
	}
}

// unlistedNode is what a command prints if a node has not listed its deleted volumes in time.
const unlistedNode = "deleted volumes on node"

// volume runs a command of `wherry volume`. It repeats the command only after an error with the awaited text.
func (d *disaster) volume(awaited string, args ...string) {
	d.Helper()
	testkit.Retry(d, patience, mentions(awaited), paced(d, func() error {
		_, err := d.try(testbed.Client, "", append([]string{"wherry", "volume"}, args...)...)
		return err
	}))
}

// has waits until a pod reads the wanted content from a file on its claim.
func (d *disaster) has(pod, want string) {
	d.Helper()
	eventually(d, func() error {
		out, err := d.try(testbed.Client, "", "wherry", "exec", pod, "--", "cat", "/data/file")
		if err == nil && out != want+"\n" {
			err = fmt.Errorf("the volume of %s has %q, want %q", pod, out, want)
		}
		return err
	})
}

// TestVolumeSafety exports, imports, moves, deletes and undeletes the data of a claim, while machines fail. Then the
// cluster and all volumes are lost, and restored from a backup and an export. Finally, a node is removed while another node has a
// copy of its data.
func TestVolumeSafety(t *testing.T) {
	d := withBusybox(t, ownBed(t, "safety", 1, 2, ""))
	volume := func(args ...string) string {
		t.Helper()
		return d.on(testbed.Client, "", append([]string{"wherry", "volume"}, args...)...)
	}
	write := func(text string) {
		t.Helper()
		d.soon(testbed.Client, "", "wherry", "exec", "db-0", "--", "sh", "-c", "echo "+text+" >/data/file")
	}
	const file = "/root/.kube/data.tar"
	d.on(testbed.Client, database, "wherry", "apply", "-f", "-")
	write("one")
	volume("export", "data-db-0", file)
	write("two")
	from := strings.TrimSpace(d.on(testbed.Client, "", "wherry", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"))
	to := map[string]string{"n1": "n2", "n2": "n1"}[from]

	d.refuses("already exists", "export", "data-db-0", file)
	d.refuses("is in use", "import", "data-db-0", file)
	d.refuses(`nodes "n9" not found`, "import", "old", file, "--size=64Mi", "--node=n9")
	d.refuses("in use by db-0", "move", "data-db-0", to)
	d.refuses(`nodes "n9" not found`, "move", "data-db-0", "n9", "--evict")
	d.refuses("no node has data", "undelete", "old")

	// Retained data outlive their PersistentVolume.
	setPolicy := func(pv, policy string) {
		t.Helper()
		d.on(testbed.Client, "", "wherry", "patch", "pv", pv, "-p", `{"spec": {"persistentVolumeReclaimPolicy": "`+policy+`"}}`)
	}
	retain := func(claim string) (pv string) {
		t.Helper()
		pv = strings.TrimSpace(d.on(testbed.Client, "", "wherry", "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}"))
		setPolicy(pv, "Retain")
		d.on(testbed.Client, "", "wherry", "delete", "pvc/"+claim, "pv/"+pv)
		d.says(testbed.Client, "retained, volume "+pv, "wherry", "volume", "list")
		return pv
	}
	volume("import", "old", file, "--size=64Mi", "--node="+to)
	released := strings.TrimSpace(d.on(testbed.Client, "", "wherry", "get", "pvc", "old", "-o", "jsonpath={.spec.volumeName}"))
	setPolicy(released, "Retain")
	d.on(testbed.Client, "", "wherry", "delete", "pvc/old")
	d.says(testbed.Client, "retained, volume "+released, "wherry", "-n", "default", "volume", "list")
	volume("undelete", "old")
	d.says(testbed.Client, "Bound", "wherry", "get", "pvc", "old", "-o", "jsonpath={.status.phase}")
	old := retain("old")
	volume("undelete", "old")
	d.says(testbed.Client, "Retain", "wherry", "get", "pv", old, "-o", "jsonpath={.spec.persistentVolumeReclaimPolicy}")
	setPolicy(old, "Delete")
	d.on(testbed.Client, podYAML("old", "", busyboxImage, "command: [sleep, '100000']", "volumeMounts: [{name: data, mountPath: /data}]",
		"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: old}}]"), "wherry", "apply", "-f", "-")
	d.has("old", "one")

	// The new node and the control plane fail during the move. The node's older data of the volume must be kept.
	pv := d.on(testbed.Client, "", "wherry", "get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}")
	dir := "/var/lib/wherry/noded/persistent/volumes/" + strings.TrimSpace(pv)
	d.on(to, "", "sh", "-c", "mkdir "+dir+"; truncate -s 64M "+dir+"/image")
	if err := d.bed.Kill(t.Context(), to, ""); err != nil {
		t.Fatal(err)
	}
	d.refuses("continues without this command", "move", "data-db-0", to, "--evict", "--timeout=5s")
	if err := d.bed.Kill(t.Context(), "c1", ""); err != nil {
		t.Fatal(err)
	}
	d.start("c1")
	d.start(to)
	d.has("db-0", "two")
	d.says(testbed.Client, to, "wherry", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}")
	volume("undelete", "data-db-0-replaced")

	d.on(testbed.Client, "", "wherry", "delete", "statefulset/db", "pod/old", "pvc/data-db-0", "pvc/old")
	d.awaitTrash(strings.TrimSpace(pv), old)
	d.says(testbed.Client, "deleted, kept until", "wherry", "volume", "list")
	d.volume(unlistedNode, "undelete", "data-db-0")
	d.wherry(database, strings.Fields("apply -f -"+gitOps)...)
	d.has("db-0", "two")
	d.volume(unlistedNode, "purge", "old")
	d.says(testbed.Client, "removed the data of claim default/old", "wherry", "get", "events", "--field-selector=reason=VolumeDataRemoved")
	d.says(testbed.Client, "copy from before a move", "wherry", "volume", "list")

	volume("purge", retain("data-db-0-replaced"))
	volume("purge", "data-db-0-replaced")
	if out := volume("list"); !strings.Contains(out, "used by db-0") || strings.Contains(out, "deleted") {
		t.Errorf("the list is\n%s", out)
	}

	const (
		all    = "/root/.kube/all.wherry"
		latest = "/root/.kube/latest.tar"
		secret = "--passphrase-file=-"
	)
	d.on(testbed.Client, "a passphrase\n", "wherry", "cluster", "backup", all, secret)
	volume("export", "data-db-0", latest)
	state, err := d.bed.ReadFile(testbed.Client, "/etc/wherry/kube/all.wherry")
	if err != nil {
		t.Fatal(err)
	}
	d.lose("c1")
	for _, n := range nodes {
		if err := d.bed.Kill(t.Context(), n, ""); err != nil {
			t.Fatal(err)
		}
		d.on(n, "", "sh", "-c", "rm -rf /var/lib/wherry/noded/persistent/volumes/*")
		if err := d.bed.PowerOff(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.bed.WriteFile("c1", "/etc/wherry/backup", state, 0o600); err != nil {
		t.Fatal(err)
	}
	d.on("c1", "a passphrase\n", "wherry", "cluster", "restore", "/etc/wherry/backup", secret)
	d.start("c1")
	d.reapply("default", database)
	for _, n := range nodes {
		if err := d.bed.PowerOn(t.Context(), n); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.bed.AwaitNodes(t.Context(), nodes...); err != nil {
		t.Fatal(err)
	}
	d.reapply("default", database)
	const noSession = "if the machine is lost for good" // the restored state has the nodes as Ready before they connect
	d.volume(noSession, "import", "data-db-0", latest)
	d.has("db-0", "two")

	// The claim's node is removed, and the other node has a copy.
	from = strings.TrimSpace(d.on(testbed.Client, "", "wherry", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"))
	to = map[string]string{"n1": "n2", "n2": "n1"}[from]
	d.on(to, d.on(from, "", "sh", "-c", "sync; cat "+dir+"/image"), "sh", "-c", "mkdir "+dir+"; cat >"+dir+"/image")
	d.on(testbed.Client, "", "wherry", "cluster", "nodes", "remove", from)
	d.reapply("default", database)
	d.refuses("the node of claim data-db-0 is gone", "import", "data-db-0", latest)
	out := d.on(testbed.Client, "", "sh", "-c", "wherry volume move data-db-0 "+to+" --evict 2>&1")
	if !strings.Contains(out, "which may be older") {
		t.Errorf("the move says %q", out)
	}
	d.has("db-0", "two")
}
