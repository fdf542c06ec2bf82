package vm

import (
	"fmt"
	"testing"
)

// writes returns the manifest of a pod that appends a line to the file NAME of a volume every second.
func writes(name, volume string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, %[2]s}]
  containers:
  - name: main
    image: %[3]s
    command: [sh, -c, 'while :; do echo line >>/data/%[1]s; sleep 1; done']
    volumeMounts: [{name: data, mountPath: /data}]
---`, name, volume, busyboxImage)
}

// startWriter starts the pod "user", which writes to the claim "data".
func (m *machine) startWriter() {
	m.t.Helper()
	m.apply(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---` + writes("user", "persistentVolumeClaim: {claimName: data}"))
	m.run("wherry wait --for=condition=Ready --timeout=5m pod/user")
}

// TestScheduledBackups lets the schedules back up and drill a claim, under the package's units and cgroup v2. The repository is an NFS
// export that both machines have mounted, and on which root has no privileges.
func TestScheduledBackups(t *testing.T) {
	all := newLAN(t).machines(2)
	member, node := all[0], all[1]
	member.shares()
	member.run("sed -i s/no_root_squash/root_squash/ /etc/exports && exportfs -r")
	cluster(member, node)
	for _, m := range all {
		m.run("mkdir /nas && mount " + member.address() + ":/srv/data /nas")
	}
	member.startWriter()
	member.configure("backup-max-pause: 10m")
	member.run("echo secret | wherry backup configure /nas --passphrase-file -")
	const succeeded = `wherry get --raw /metrics | grep '%s_last_success.*claim="data"} [1-9]'`
	member.configure(`backup-schedule: "* * * * *"`)
	member.is("data", fmt.Sprintf(succeeded, "backup"))
	member.configure(`backup-schedule: never, backup-drill-schedule: "* * * * *"`)
	member.is("data", fmt.Sprintf(succeeded, "drill"))
	member.configure("backup-drill-schedule: never")
	node.is("low", `cd "$(find /sys/fs/cgroup -type d -name backups)" && test "$(cat cpu.weight)" -lt 20 && echo low`)
	member.run("wherry restore pvc/data --to last-backup --as old --yes")
	member.is("line", "wherry volume export old - | tar -xO ./user")
	member.is("No problems", "wherry status")
}

// TestVolumeGrowsInUse grows the claim of a running pod. The kernel lets noded do so only on a real
// machine.
func TestVolumeGrowsInUse(t *testing.T) {
	l := newLAN(t)
	m := l.machines(1)[0]
	cluster(m, m)
	m.startWriter()
	const fill = "wherry exec user -- dd if=/dev/zero of=/data/file bs=1M count=100 2>&1 || true"
	m.is("No space left on device", fill)
	m.run(`wherry patch pvc data -p '{"spec":{"resources":{"requests":{"storage":"256Mi"}}}}'`)
	m.is("256Mi", "wherry get pvc data -o 'jsonpath={.status.capacity.storage}'")
	m.is("100+0 records out", fill)
	if restarts := m.run("wherry get pod user -o 'jsonpath={.status.containerStatuses[0].restartCount}'"); restarts != "0" {
		t.Errorf("the pod has restarted %s times", restarts)
	}
}
