package vm

import (
	"fmt"
	"os"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// features has the operations on replicated claims. Most use the small claim "notes" of a Deployment.
var features = []step{
	{"Drain", replicated.drain},
	{"Growth", replicated.growth},
	{"Convert", replicated.convert},
	{"Snapshot", replicated.snapshot},
	{"Backup", replicated.backup},
	{"ExportImport", replicated.exportImport},
	{"Undelete", replicated.undelete},
	{"BadInput", replicated.badInput},
	{"Intruder", replicated.intruder},
	{"Compose", replicated.compose},
}

const sleeper = "exec sleep 100000"

func claimYAML(name, class, size string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {storageClassName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}
---`, name, class, size)
}

// deploymentYAML returns a Deployment that runs a script, preferably on a machine. The first claim is mounted at /data.
func deploymentYAML(name string, on *machine, script string, claims ...string) string {
	var volumes, mounts []string
	for i, claim := range claims {
		volumes = append(volumes, fmt.Sprintf("{name: v%d, persistentVolumeClaim: {claimName: %s}}", i, claim))
		mounts = append(mounts, fmt.Sprintf("{name: v%d, mountPath: /data%s}", i, strings.Repeat("x", i)))
	}
	return deploymentHead(name, on) + fmt.Sprintf(`
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      volumes: [%s]
      containers: [{name: main, image: %s, command: [sh, -c, %q], volumeMounts: [%s]}]
---`, strings.Join(volumes, ", "), seededImage, script, strings.Join(mounts, ", "))
}

// deploymentHead returns a Deployment up to the first fields of its pod's spec.
func deploymentHead(name string, on *machine) string {
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: 1
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[2]s]}]}}`, name, on.name)
}

// pod waits until a Deployment has exactly one pod, which runs.
func (c *leanCluster) pod(deployment string) corev1.Pod {
	c.t.Helper()
	var pods corev1.PodList
	c.await("the pod of "+deployment, func() error {
		pods = corev1.PodList{}
		if err := c.get("/api/v1/namespaces/default/pods?labelSelector=app%3D"+deployment, &pods); err != nil {
			return err
		}
		if len(pods.Items) != 1 {
			return fmt.Errorf("%d pods", len(pods.Items))
		}
		if p := pods.Items[0]; p.Status.Phase != corev1.PodRunning || p.DeletionTimestamp != nil {
			return fmt.Errorf("%s is %s: %v", p.Name, p.Status.Phase, p.Status.Conditions)
		}
		return nil
	})
	return pods.Items[0]
}

// in runs a script without single quotes in the pod of a Deployment.
func (c *leanCluster) in(deployment, script string) string {
	c.t.Helper()
	return c.wherry("exec " + c.pod(deployment).Name + " -- sh -ec '" + script + "'")
}

// withNote starts a Deployment with a claim of the same name, and writes a note to the claim.
func (c *leanCluster) withNote(name, class, note string) {
	c.t.Helper()
	c.apply(claimYAML(name, class, "16Mi") + deploymentYAML(name, c.all[0], sleeper, name))
	c.writeNote(name, note)
}

func (c *leanCluster) writeNote(name, note string) {
	c.t.Helper()
	c.in(name, "echo "+note+" >/data/note; sync -f /data")
}

// hasNote checks that the pod and both copies have the note.
func (c *leanCluster) hasNote(name, want string) {
	c.t.Helper()
	if got := c.in(name, "cat /data/note; sync -f /data"); got != want {
		c.t.Fatalf("%s has the note %q, want %q", name, got, want)
	}
	c.equalCopies(name)
}

func (c *leanCluster) remove(name string) {
	c.t.Helper()
	c.wherry("delete deployment/" + name + " pvc/" + name)
}

// drain moves a StatefulSet and a Deployment.
func (c replicated) drain() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.apply(claimYAML("drained", "replicated", "16Mi") + deploymentYAML("drained", primary, sleeper, "drained"))
	c.writeNote("drained", "before")
	before := c.inSync("drained")
	if before.Primary != primary.name {
		c.t.Fatalf("the Deployment runs on %s, although it prefers %s", before.Primary, primary.name)
	}
	c.wherry("drain --ignore-daemonsets " + primary.name)
	c.awaitFailOver(secondary)
	if node := c.pod("drained").Spec.NodeName; node != before.Secondary {
		c.t.Errorf("the Deployment runs on %s, want %s", node, before.Secondary)
	}
	c.hasNote("drained", "before")
	c.wherry("uncordon " + primary.name)
	c.remove("drained")
}

func (c replicated) growth() {
	c.withNote("grown", "replicated", "small")
	c.inSync("grown")
	c.wherry(`patch pvc grown -p '{"spec":{"resources":{"requests":{"storage":"40Mi"}}}}'`)
	c.shows("40Mi", "get pvc grown -o 'jsonpath={.status.capacity.storage}'")
	c.in("grown", "dd if=/dev/urandom of=/data/large bs=1M count=20 conv=fsync")
	c.hasNote("grown", "small")
	c.remove("grown")
}

func (c replicated) convert() {
	c.withNote("converted", "local", "plain")
	c.wherry("volume replicate --evict converted")
	c.hasNote("converted", "plain")
	v := c.inSync("converted")
	if list := c.wherry("volume list"); !strings.Contains(list, v.Primary+","+v.Secondary) {
		c.t.Errorf("volume list does not name %s and %s:\n%s", v.Primary, v.Secondary, list)
	}
	c.writeNote("converted", "mirrored")
	c.wherry("volume replicate --off --evict converted")
	c.awaitVolume("converted", "plain", func(v volume) bool { return v.annotation == "" })
	if got := c.in("converted", "cat /data/note; grep /data /proc/mounts"); !strings.HasPrefix(got, "mirrored") ||
		strings.Contains(got, "barrier") {
		c.t.Errorf("after the way back, the pod has %q, want the last note on a mount with barriers", got)
	}
	c.isTrashed(v, c.machine(v.Secondary))
	c.remove("converted")
}

// isTrashed waits until a machine has moved its copy to the trash.
func (c *leanCluster) isTrashed(v volume, m *machine) {
	c.t.Helper()
	m.is("trashed", "test ! -e "+v.image()+" && grep -rqs --include='*.json' "+v.name+" "+volumeDir+"/trash && echo trashed")
}

// snapshot reverts a claim whose primary has changed since the snapshot.
func (c replicated) snapshot() {
	c.withNote("reverted", "replicated", "first")
	_, secondary, _ := c.roles("reverted")
	c.wherry("volume snapshot reverted first")
	c.wherry("volume move --evict reverted " + secondary.name)
	c.writeNote("reverted", "second")
	c.wherry("scale deployment reverted --replicas=0")
	c.wherry("wait --for=delete --timeout=9m pod -l app=reverted")
	c.wherry("restore pvc/reverted --to first --yes")
	c.wherry("scale deployment reverted --replicas=1")
	c.hasNote("reverted", "first")
	c.remove("reverted")
	c.wherry("delete volumesnapshot first")
}

func (c replicated) backup() {
	c.withNote("restored", "replicated", "saved")
	c.inSync("restored")
	c.all[0].run("mkdir -p /srv/backups")
	c.wherry("backup configure " + c.all[0].name + ":/srv/backups --passphrase-file - <<EOF\nsecret\nEOF")
	c.wherry("backup now restored")
	c.writeNote("restored", "later")
	c.wherry("restore pvc/restored --to last-backup --yes")
	c.hasNote("restored", "saved")
	c.remove("restored")
}

func (c replicated) exportImport() {
	c.withNote("imported", "replicated", "exported")
	c.inSync("imported")
	archive := c.t.TempDir() + "/notes.tar"
	c.wherry("volume export imported " + archive)
	c.writeNote("imported", "later")
	c.wherry("volume import --evict imported " + archive)
	c.hasNote("imported", "exported")
	c.remove("imported")
}

// undelete also checks that the claim is still replicated.
func (c replicated) undelete() {
	c.withNote("undeleted", "replicated", "kept")
	v := c.inSync("undeleted")
	c.remove("undeleted")
	c.isTrashed(v, c.machine(v.Primary))
	c.isTrashed(v, c.machine(v.Secondary))
	c.wherry("restore pvc/undeleted --yes")
	c.apply(deploymentYAML("undeleted", c.all[0], sleeper, "undeleted"))
	c.hasNote("undeleted", "kept")
	c.remove("undeleted")
}

// refusesClaim creates a claim with the name "refused", and a pod for the claim. The claim must get an Event that says want, and no volume.
func (c *leanCluster) refusesClaim(want, claim string) {
	c.t.Helper()
	c.apply(claim + deploymentYAML("refused", c.all[0], sleeper, "refused"))
	c.logf("%s", c.shows(want, "get events --field-selector involvedObject.name=refused -o custom-columns=:.message"))
	if v, err := c.readVolume("refused"); err == nil {
		c.t.Fatalf("the claim has a volume: %v", v)
	}
	c.remove("refused")
	c.wherry("delete events --field-selector involvedObject.name=refused")
}

func (c *leanCluster) oneNode() {
	c.refusesClaim("add a node", claimYAML("refused", "replicated", "16Mi"))
}

// badInput checks refusals. BothDieSecondaryReturns has the promotion of a stale copy.
func (c replicated) badInput() {
	first := c.all[0]
	c.refusesClaim("ReadWriteMany", strings.Replace(claimYAML("refused", "replicated", "16Mi"), "ReadWriteOnce", "ReadWriteMany", 1))

	for _, m := range c.all[1:] {
		c.wherry("taint node " + m.name + " reserved:NoSchedule")
	}
	c.refusesClaim("needs a toleration", claimYAML("refused", "replicated", "16Mi"))
	c.wherry("taint nodes -l 'kubernetes.io/hostname!=" + first.name + "' reserved-")

	for _, m := range c.all[1:] {
		name := "large-" + m.name
		c.apply(claimYAML(name, "local", "1Gi") + deploymentYAML(name, m, sleeper, name))
		c.pod(name)
	}
	c.refusesClaim("free space there", claimYAML("refused", "replicated", "900Mi"))
	for _, m := range c.all[1:] {
		c.remove("large-" + m.name)
	}
}

// intruder checks that root on the third node cannot reach the database's port, although that node has a link to the primary.
func (c replicated) intruder() {
	primary, secondary, third := c.roles(databaseClaim)
	c.wherry("cordon " + secondary.name)
	c.apply(claimYAML("own", "replicated", "16Mi") + deploymentYAML("own", primary, sleeper, "own"))
	own := c.inSync("own")
	c.wherry("uncordon " + secondary.name)
	if own.Primary != primary.name || own.Secondary != third.name {
		c.t.Fatalf("the claim is %v, want it on %s and %s", own, primary.name, third.name)
	}
	// DRBD listens only while it lacks its peer.
	c.cut(primary, secondary, replicaLink)
	port := c.awaitVolume(databaseClaim, "degraded", func(v volume) bool { return !v.InSync }).Reports[primary.name].Port
	listener := fmt.Sprintf("ss -Hltn 'sport = :%d' | awk '{ print $4 }'", port)
	primary.is(":", listener)
	inLink, _, _ := strings.Cut(primary.run(listener), ":")
	probe := func(address string, port int) string {
		return fmt.Sprintf("timeout 5 bash -c ': </dev/tcp/%s/%d' 2>/dev/null && echo open || echo closed", address, port)
	}
	third.is("open", probe(primary.address(), 22))
	// noded would restore its rules.
	third.run("systemctl stop noded; nft delete table ip wherry-replicas")
	got := third.run(probe(inLink, port) + "; " + probe(inLink, 22) + "; " + probe(primary.address(), port))
	got += " " + third.run("ip route replace "+inLink+" via "+primary.address()+"; "+probe(inLink, port)+"; ip route delete "+inLink)
	if strings.Contains(got, "open") {
		c.t.Errorf("the database's port and sshd through the link, and the port at both addresses through the LAN are: %q", got)
	}
	third.run("systemctl start noded")
	c.repairLinks()
	c.remove("own")
}

func (c replicated) compose() {
	c.wherry("-n kube-system patch configmap wherry -p 'data: {load-balancer-addresses: " + network + "200-" + network + "200}'")
	file := c.t.TempDir() + "/compose.yaml"
	text := `
name: shop
services:
  web:
    image: ` + seededImage + `
    command: [sh, -c, 'test -e /data/index.html || hostname >/data/index.html; sync -f /data; exec busybox httpd -f -h /data']
    stop_grace_period: 1s
    restart: always
    ports: ["8080:80"]
    volumes: ["pages:/data"]
volumes:
  pages: {}`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.logf("%s", c.wherry("compose -f "+file+" up -d --replicated --size 16Mi"))
	page := "curl -fsS --noproxy '*' --max-time 5 http://" + network + "200:8080/"
	c.lan.is("", page)
	before := c.lan.must(page)
	c.shows("InSync", `-n shop get pvc -o 'jsonpath={.items[*].status.conditions[*].reason}'`)
	c.cutPower(c.machine(c.wherry("-n shop get pods -o 'jsonpath={.items[0].spec.nodeName}'")))
	c.lan.is(before, page)
	c.endFaults()
	c.wherry("compose -f " + file + " down -v")
}
