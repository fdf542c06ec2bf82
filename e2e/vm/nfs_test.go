package vm

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// outage is how long the NFS server is cut off.
const outage = 10 * time.Minute

// shares makes the machine an NFS server that exports /srv/data, and returns the source of a pod's
// volume for it.
func (m *machine) shares() string {
	m.t.Helper()
	m.run("mkdir -m 777 /srv/data && echo '/srv/data *(rw,no_root_squash,no_subtree_check)' >/etc/exports && systemctl start nfs-server")
	return "nfs: {server: " + m.address() + ", path: /srv/data}"
}

// TestNFSServerThatHangs mounts an export in several pods and cuts its server off. Meanwhile other
// pods start and end, and a pod that uses the export can be deleted.
func TestNFSServerThatHangs(t *testing.T) {
	l := newLAN(t)
	all := l.machines(2)
	node, server := all[0], all[1]
	server.pinAddress() // after the outage, dhclient would wait up to eight minutes
	share := server.shares()
	cluster(node, node)
	node.apply(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: shared}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  storageClassName: ""
  mountOptions: [vers=4.2]
  ` + share + `
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {volumeName: shared, storageClassName: "", accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---` + writes("inline", share) + writes("ends", share) + writes("claim", "persistentVolumeClaim: {claimName: shared}"))
	for _, name := range []string{"inline", "ends", "claim"} {
		server.is("line", "cat /srv/data/"+name)
	}
	node.is("line", "wherry exec claim -- cat /data/inline")
	if mounts := node.run("grep ' nfs4 ' /proc/mounts"); strings.Count(mounts, "/srv/data") != 3 {
		t.Errorf("mounts on the node:\n%s", mounts)
	}

	cut := time.Now()
	l.ip("-n", l.namespace, "link", "set", server.name, "down")
	node.apply(writes("late", share))
	node.run("wherry delete pod ends --timeout=5m")
	node.is("no response in time", "wherry get events --field-selector reason=FailedMount,involvedObject.name=late")
	others := 0
	for ; time.Since(cut) < outage; others++ {
		name := fmt.Sprintf("other%d", others)
		node.apply(writes(name, "emptyDir: {}"))
		node.run("wherry wait --for=condition=Ready --timeout=5m pod/" + name + " && wherry delete pod --timeout=5m " + name)
		time.Sleep(min(time.Minute, outage-time.Since(cut)))
	}
	if helpers := strings.Fields(node.run("pgrep -x 'mount|mount.nfs|umount|stat' || true")); len(helpers) > 16 {
		t.Errorf("%d processes wait for the server", len(helpers))
	}
	t.Logf("the server was cut off for %v; %d other pods have started and ended", time.Since(cut).Round(time.Second), others)
	l.ip("-n", l.namespace, "link", "set", server.name, "up")

	server.is("line", "cat /srv/data/late")
	before := server.run("cat /srv/data/claim | wc -l")
	eventually(t, func() error {
		if after := server.run("cat /srv/data/claim | wc -l"); after == before {
			return fmt.Errorf("the pod has written nothing after its %s lines", before)
		}
		return nil
	})
	node.run("wherry delete pod --all --timeout=5m")
	node.is("none", "grep -q ' nfs4 ' /proc/mounts || echo none")
}
