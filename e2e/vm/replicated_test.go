package vm

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

const (
	databaseClaim = "data-db-0"
	databasePort  = 5432
	// replicaLink matches the packets of the link between two copies.
	replicaLink = "udp dport 7444"
)

// replicated is a cluster with PostgreSQL on a replicated claim, under a client.
type replicated struct {
	*leanCluster
	db *database
}

// step is a subtest. It begins with all machines running and the database in sync, and may leave any fault behind.
type step struct {
	name string
	run  func(replicated)
}

// TestReplicatedClaims runs all its subtests on one cluster, and any of them can be selected. After each, the faults end, the
// database must have two copies again without a person's help, and it must have every acknowledged commit.
func TestReplicatedClaims(t *testing.T) {
	c := startDatabase(newLeanCluster(t, 3, func(c *leanCluster) { c.run("OneNode", c.oneNode) }))
	for _, s := range slices.Concat(faults, features, figures, []step{{"Random", replicated.randomRounds}}) {
		passed := c.run(s.name, func() {
			c.wherry("delete events --field-selector involvedObject.name=" + databaseClaim)
			s.run(c)
			c.endFaults()
			c.settle()
		})
		if !passed {
			return // the cluster is in an unknown state
		}
	}
	c.checkDatabaseCopies()
}

// TestTwoMachines has a voter and a standby. A planned reboot of either machine must not freeze a replicated claim.
// The voter's failure does, until the standby takes over.
func TestTwoMachines(t *testing.T) {
	c := startDatabase(newLeanCluster(t, 2, func(*leanCluster) {}))
	voter, standby := c.all[0], c.all[1]
	c.wherry("cluster members demote " + standby.name)
	for _, m := range []*machine{standby, voter} {
		c.makePrimary(standby)
		c.logf("shut %s down", m.name)
		m.powerOff()
		c.verify(c.db)
		c.powerOn(m)
		c.settle()
	}

	c.makePrimary(standby)
	c.cutPower(voter)
	c.expectNoCommits(c.db)
	out := standby.run("wherry cluster takeover --yes")
	c.logf("%s", out)
	if want := "replicated claim default/" + databaseClaim + " continues here"; !strings.Contains(out, want) {
		t.Errorf("takeover does not say %q", want)
	}
	c.servesOn(standby)
}

// makePrimary moves the database to a machine unless it runs there, and waits until it has two copies.
func (c replicated) makePrimary(m *machine) {
	c.t.Helper()
	if c.inSync(databaseClaim).Primary != m.name {
		c.wherry("volume move --evict " + databaseClaim + " " + m.name)
		c.awaitFailOver(m)
		c.inSync(databaseClaim)
	}
}

// startDatabase starts PostgreSQL and its client, and waits until the claim has two copies.
func startDatabase(cluster *leanCluster) replicated {
	c := replicated{leanCluster: cluster}
	t := c.t
	c.watch = c.recordLogger()
	t.Cleanup(func() {
		if t.Failed() && *keep == "" {
			c.diagnose()
		}
	})
	c.db = c.newDatabase(databasePort)
	c.endFaults()
	c.apply(`
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 1
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
  template:
    metadata: {labels: {app: db}}
    spec:` + databasePod(databasePort))
	c.settle()
	return c
}

// endFaults ends all faults.
func (c replicated) endFaults() {
	c.t.Helper()
	c.repairLinks()
	for _, m := range c.all {
		m.repairDisk()
	}
	c.powerOn(c.all...)
	for _, m := range c.all {
		m.run("systemctl start --no-block controld noded")
	}
}

// settle waits until all nodes are ready and the database has two copies, and verifies the database.
func (c replicated) settle() {
	c.t.Helper()
	c.await("all nodes to be ready", func() error {
		var nodes corev1.NodeList
		if err := c.get("/api/v1/nodes", &nodes); err != nil {
			return err
		}
		for _, n := range nodes.Items {
			if len(n.Spec.Taints) > 0 {
				return fmt.Errorf("%s has the taint %s", n.Name, n.Spec.Taints[0].Key)
			}
		}
		return nil
	})
	c.inSync(databaseClaim)
	c.verify(c.db)
}

// volume is what the API says about a claim's volume.
type volume struct {
	name, handle string
	// condition is the claim's condition Replicated.
	condition corev1.PersistentVolumeClaimCondition
	// annotation is empty unless the volume is replicated.
	annotation string

	Epoch              uint64
	Primary, Secondary string
	InSync, Wanted     bool
	Reports            map[string]struct{ Port int }
}

func (c *leanCluster) readVolume(claim string) (v volume, err error) {
	var pvc corev1.PersistentVolumeClaim
	if err := c.get("/api/v1/namespaces/default/persistentvolumeclaims/"+claim, &pvc); err != nil {
		return v, err
	}
	if pvc.Spec.VolumeName == "" {
		return v, errors.New("the claim has no volume")
	}
	var pv corev1.PersistentVolume
	if err := c.get("/api/v1/persistentvolumes/"+pvc.Spec.VolumeName, &pv); err != nil {
		return v, err
	}
	v = volume{name: pv.Name, handle: pv.Spec.CSI.VolumeHandle, annotation: pv.Annotations["local.wherry.dev/replication"]}
	for _, condition := range pvc.Status.Conditions {
		if condition.Type == "Replicated" {
			v.condition = condition
		}
	}
	if v.annotation != "" {
		err = json.Unmarshal([]byte(v.annotation), &v)
	}
	return v, err
}

func (v volume) String() string {
	return fmt.Sprintf("%s (%s) %s", v.condition.Reason, v.condition.Message, v.annotation)
}

func (v volume) image() string { return volumeDir + "/volumes/" + v.handle + "/image" }

// recordLogger returns a function that logs the state of the database's volume if that has changed.
func (c *leanCluster) recordLogger() func() {
	var last string
	return func() {
		v, err := c.readVolume(databaseClaim)
		if state := fmt.Sprintf("epoch %d, %s: %s", v.Epoch, v.condition.Reason, v.condition.Message); err == nil && state != last {
			last = state
			c.logf("%s", last)
		}
	}
}

// awaitVolume waits until a claim's volume meets a condition.
func (c *leanCluster) awaitVolume(claim, what string, met func(volume) bool) (v volume) {
	c.t.Helper()
	c.await(claim+" to be "+what, func() (err error) {
		if v, err = c.readVolume(claim); err == nil && !met(v) {
			err = errors.New(v.String())
		}
		return err
	})
	return v
}

func (c *leanCluster) inSync(claim string) volume {
	c.t.Helper()
	return c.awaitVolume(claim, "in sync", func(v volume) bool { return v.InSync && !v.Wanted && v.condition.Reason == "InSync" })
}

// roles returns the machines of a claim that is in sync.
func (c *leanCluster) roles(claim string) (primary, secondary, third *machine) {
	c.t.Helper()
	v := c.inSync(claim)
	i := slices.IndexFunc(c.all, func(m *machine) bool { return m.name != v.Primary && m.name != v.Secondary })
	return c.machine(v.Primary), c.machine(v.Secondary), c.all[i]
}

// servesOn waits until the database commits, which must be on the given machine, and verifies the database.
func (c replicated) servesOn(want *machine) {
	c.t.Helper()
	if got := c.verify(c.db); got != want {
		c.t.Fatalf("the database runs on %s, want %s", got.name, want.name)
	}
}

// hasEvent waits for an Event of a claim.
func (c *leanCluster) hasEvent(claim, reason string) {
	c.t.Helper()
	c.shows(reason, "get events --field-selector involvedObject.name="+claim)
}

// equalCopies waits until a claim is in sync and has two equal images. Its pods must have stopped writing.
func (c *leanCluster) equalCopies(claim string) volume {
	c.t.Helper()
	v := c.inSync(claim)
	sum := "set -o pipefail; dd if=" + v.image() + " iflag=direct bs=1M status=none | md5sum"
	c.await("equal copies of "+claim, func() error {
		if a, b := c.machine(v.Primary).run(sum), c.machine(v.Secondary).run(sum); a != b {
			return fmt.Errorf("%s has %s, and %s has %s", v.Primary, a, v.Secondary, b)
		}
		return nil
	})
	return v
}

// checkDatabaseCopies stops the database. Both copies must then be equal, and intact file systems for stock tools.
func (c replicated) checkDatabaseCopies() {
	c.t.Helper()
	primary, secondary, _ := c.roles(databaseClaim)
	c.wherry("scale statefulset db --replicas=0")
	primary.is("<0>", `echo "<$(grep -c `+c.inSync(databaseClaim).handle+` /proc/mounts)>"`)
	v := c.equalCopies(databaseClaim)
	for _, m := range []*machine{primary, secondary} {
		out := m.run("dd if=" + v.image() + " of=/run/copy iflag=direct bs=1M status=none && e2fsck -fn /run/copy && rm /run/copy")
		c.logf("e2fsck on %s: %s", m.name, out[strings.LastIndexByte(out, '\n')+1:])
	}
	for _, m := range c.all {
		m.checkConsole()
	}
}

// diagnose logs the state of the cluster after a failure. The test's context has ended, so the machines run wherry.
func (c replicated) diagnose() {
	c.logf("the client has %v", c.db)
	for _, m := range c.all {
		out, err := m.try(`cat /proc/drbd; dmesg | tail -n 60; timeout 100 wherry status; timeout 100 wherry get pods,pvc,events -o wide
			timeout 100 wherry get pv -o 'jsonpath={.items[*].metadata.annotations}'`)
		c.logf("%s: %v\n%s", m.name, err, out)
		m.lastWords()
	}
}
