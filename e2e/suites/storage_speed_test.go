package suites

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// The tests in this file only print ratios, which mean something on a quiet machine: `make suite NAME=backup RUN=TestSpeed`.

// idleData returns an idle pod web-0 on n1, with the claim rows at /rows. It names a directory for backups if volumes has one.
func idleData(size, annotations, mounts, volumes string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: rows}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {%s}}
    spec:
      nodeSelector: {kubernetes.io/hostname: n1}
      containers:
      - name: main
        image: example.test/busybox:1
        command: [sh, -c, "trap exit TERM; sleep 100000 & wait"]
        volumeMounts: [{name: rows, mountPath: /rows}, %s]
      volumes: [{name: rows, persistentVolumeClaim: {claimName: rows}}, %s]`, size, annotations, mounts, volumes)
}

// timed returns the seconds that a script takes on a host.
func timed(d *harness.Cluster, host, script string) float64 {
	d.Helper()
	text := d.Sh(host, "began=$(date +%s%N); { "+script+"; } >/var/tmp/timed 2>&1 || { cat /var/tmp/timed; exit 1; }; "+
		"echo $(($(date +%s%N) - began))")
	nanoseconds, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	d.Check(err)
	return time.Duration(nanoseconds).Seconds()
}

// TestSpeedOfBackups compares the backup and the restore of 2 GB in 20,000 files with plain restic. All repositories exist beforehand.
func TestSpeedOfBackups(t *testing.T) {
	const restic = "RESTIC_PASSWORD=x restic --quiet --cache-dir /var/cache --repo /var/plain "
	d := harness.WithBusybox(t, harness.NewBed(t, "backupspeed", 1, 1, ""))
	d.Sh("n1", "mkdir -p /var/srv/data /var/usb; "+restic+"init")
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=backup-retention=false")
	d.Sh(testbed.Client, "echo x | wherry backup configure n1:/var/usb --passphrase-file -")
	d.Wherry(idleData("3Gi", "wherry.dev/backup-directories: files", "{name: files, mountPath: /data}",
		"{name: files, hostPath: {path: /var/srv/data}}"), "apply", "-f", "-")
	d.Soon(testbed.Client, "", "wherry", "exec", "web-0", "--", "touch", "/rows/first", "/data/first")
	d.Sh(testbed.Client, "wherry backup now")
	d.Sh("n1", "cd /var/srv/data; for i in $(seq 100); do mkdir $i; head -c 20000000 /dev/urandom | split -b 100000 - $i/; done")
	// Without a pod, the claim and the directory are backed up one at a time.
	d.Sh(testbed.Client, "wherry exec web-0 -- busybox cp -a /data/. /rows")
	d.Sh(testbed.Client, "wherry scale sts web --replicas 0; wherry wait --for delete pod/web-0")

	measure := func(host, script string) float64 {
		d.Sh("n1", "sync -f /var/srv")
		return timed(d, host, script)
	}
	compare := func(plain, command string, subjects ...string) {
		reference := measure("n1", plain)
		for _, subject := range subjects {
			took := measure(testbed.Client, command+subject)
			t.Logf("%s%s: %.1f s; restic %.1f s; ratio %.2f", command, subject, took, reference, took/reference)
		}
	}
	compare(restic+"backup /var/srv/data", "wherry backup now ", "/var/srv/data", "rows")
	compare(restic+"restore latest --verify --target /var/out", "wherry restore --yes --to last-backup ", "/var/srv/data", "pvc/rows")
	d.Sh("n1", "diff -r /var/srv/data /var/out/var/srv/data")
}

// TestSpeedOfHistory compares `history` for 300 points with `get pods`. Each point is a snapshot, which costs more than a backup.
func TestSpeedOfHistory(t *testing.T) {
	const points, rounds = 300, 11
	d := harness.WithBusybox(t, harness.NewBed(t, "historyspeed", 1, 2, ""))
	d.Sh("n2", "mkdir /var/usb")
	d.Sh(testbed.Client, fixture.Unscheduled+"; echo x | wherry backup configure n2:/var/usb --passphrase-file -")
	d.Wherry(idleData("4Mi", "", "", ""), "apply", "-f", "-")
	d.Soon(testbed.Client, "", "wherry", "exec", "web-0", "--", "touch", "/rows/first")
	d.Sh(testbed.Client, "wherry backup now; wherry volume snapshot rows first")
	var manifests strings.Builder
	for i := range points - 2 {
		fmt.Fprintf(&manifests, "---\napiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {name: s%d}\n"+
			"spec: {source: {persistentVolumeClaimName: rows}}\n", i)
	}
	d.Wherry(manifests.String(), "create", "-f", "-")
	d.Soon(testbed.Client, "", "sh", "-c", fmt.Sprintf("sleep 1; [ $(wherry history | grep -c rows) -ge %d ]", points))

	compare := func(situation string) {
		var history, pods []float64
		for range rounds {
			history = append(history, timed(d, testbed.Client, "wherry history"))
			pods = append(pods, timed(d, testbed.Client, "wherry get pods"))
		}
		slices.Sort(history)
		slices.Sort(pods)
		const median = rounds / 2
		t.Logf("%s: history %.3f s; get pods %.3f s; ratio %.2f", situation, history[median], pods[median], history[median]/pods[median])
	}
	compare("all nodes answer")
	d.Check(d.Bed.Kill(t.Context(), "n2", ""))
	d.Says(testbed.Client, "the repository is on node n2, which does not answer", "sh", "-c", "wherry history 2>&1")
	compare("the repository is away")
	d.Check(d.Bed.Kill(t.Context(), "n1", ""))
	d.Says(testbed.Client, "node n1 does not list its data", "sh", "-c", "wherry history 2>&1")
	compare("the claim's node is away")
}
