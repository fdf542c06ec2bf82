package suites

import (
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// gallery counts in a claim, and then in a directory. Its liveness probe would not survive a pause.
const gallery = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: rows}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {wherry.dev/backup-directories: files}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: example.test/busybox:1
        command:
        - sh
        - -c
        - |
          echo $(( $(cat /rows/log | wc -l) - $(cat /data/log | wc -l) )) >/rows/ahead
          rm -f /rows/log /data/log
          while echo >>/rows/log && echo >>/data/log; do usleep 20000; done
        livenessProbe: {exec: {command: ["true"]}, periodSeconds: 1, timeoutSeconds: 20, failureThreshold: 1}
        volumeMounts: [{name: rows, mountPath: /rows}, {name: files, mountPath: /data}, {name: media, mountPath: /media}]
      volumes:
      - {name: rows, persistentVolumeClaim: {claimName: rows}}
      - {name: files, hostPath: {path: /var/srv/data}}
      - {name: media, hostPath: {path: /var/media}}
`

// TestOffsiteDirectory backs up a directory of a plain pod under writes, and restores it under faults and after refusals.
func TestOffsiteDirectory(t *testing.T) {
	const (
		restore = "wherry restore --to last-backup --yes"
		alone   = restore + " /var/srv/data"
		paused  = "find /run/wherry -maxdepth 3 -name paused | grep ."
		filling = "ls -d /var/srv/.wherry-*/incoming"
	)
	d := harness.WithBusybox(t, harness.NewBed(t, "directory", 1, 1, ""))
	s3 := fixture.NewS3(d)
	write := func(text string) {
		t.Helper()
		d.Soon(testbed.Client, "", "timeout", "60", "wherry", "exec", "web-0", "--", "sh", "-c", "echo "+text+" >/data/file")
	}
	kill := func(host string) func() func() {
		return func() func() {
			d.Check(d.Bed.Kill(t.Context(), host, ""))
			d.Start(host)
			return func() {}
		}
	}
	d.Sh("n1", "cd /var; mkdir srv; truncate -s 64M srv.img; mkfs.ext4 -q srv.img; mount -o loop srv.img srv")
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=backup-max-pause=10m --from-literal=backup-retention=false")
	d.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags)
	d.Wherry(gallery, "apply", "-f", "-")
	write("first")

	t.Log("a pause outlasts the probe's timeout, and ends when noded is killed")
	s3.During("backup now rows", "PUT", paused, func() func() {
		time.Sleep(25 * time.Second) // longer than the timeout of the liveness probe
		return kill("n1")()
	}, func() { write("saved") })
	d.Prints("^0$", "wherry get pod web-0 -o jsonpath={.status.containerStatuses[0].restartCount}")
	d.Sh("n1", "head -c 5M /dev/urandom >/var/srv/data/photo")
	d.Prints("directory n1:/var/srv/data: backup .* in two passes", "wherry backup now")
	d.Prints("restored and compared", "wherry backup drill /var/srv/data")
	write("unsaved")

	t.Log("refusals")
	for _, tt := range []struct{ arrange, says, repair string }{
		{"mount --bind data data", "it is a mount point", "umount data"},
		{"mkdir data/sub; mount -t tmpfs -o size=1m none data/sub", "mounted below it", "umount data/sub"},
		{"mkdir /var/share; mount --bind data /var/share", "has it mounted at", "umount /var/share"},
		{"fallocate -l $(( $(df -B1 --output=avail . | tail -1) - 5000000 )) filler", "free space there", "rm filler"},
		{"mv data real; ln -s /var/lib data", "symbolic link", "rm data; mv real data"},
	} {
		d.Sh("n1", "cd /var/srv; "+tt.arrange)
		d.Fails(tt.says, restore)
		d.Sh("n1", "cd /var/srv; "+tt.repair)
	}
	d.Fails("files of the system", alone+" --as /etc/cron.d")
	d.Sh(testbed.Client, alone+" --as /var/old/data")
	d.Sh("n1", "grep -x saved /var/old/data/file")
	d.Has("web-0", "unsaved")

	t.Log("the claim and the directory return as one, and the restore is undone")
	d.Prints("/var/media on its host", restore+" 2>&1")
	d.Has("web-0", "saved")
	d.Prints("^[01]$", "wherry exec web-0 -- cat /rows/ahead")
	t.Log(d.Sh(testbed.Client, "wherry history; wherry restore --to before-restore --yes"))
	d.Has("web-0", "unsaved")

	for _, host := range []string{"n1", "c1"} {
		t.Log("kill", host)
		write("before-" + host)
		s3.During(strings.TrimPrefix(alone, "wherry "), "GET", filling, kill(host), func() {})
		d.Has("web-0", "saved")
		d.Sh("n1", "test $(grep -lx before-"+host+" /var/srv/.wherry-*/former/file | wc -l) = 1 && ! "+filling)
	}

	t.Log("a disk that is not mounted")
	d.Sh(testbed.Client, "wherry scale sts/web --replicas=0; wherry wait --timeout=5m --for=delete pod/web-0")
	d.Sh("n1", "umount /var/srv; mkdir /var/srv/data")
	d.Fails("not mounted at /var/srv", "wherry backup now /var/srv/data")
	d.Fails("not mounted at /var/srv", "wherry restore --yes")
	d.Sh("n1", "rmdir /var/srv/data")
	d.Sh(testbed.Client, "wherry scale sts/web --replicas=1")
	t.Log(d.Soon(testbed.Client, "", "sh", "-c", "wherry why pod/web-0 | grep -C9 'is missing'"))
	d.Sh("n1", "test ! -e /var/srv/data; mount -o loop /var/srv.img /var/srv")
	d.Has("web-0", "saved")
}
