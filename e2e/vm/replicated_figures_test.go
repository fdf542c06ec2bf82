package vm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// figures has the measurements. The machines are emulated, so each figure is compared with a reference from the same run.
var figures = []step{
	{"FailOverTime", replicated.failOverTime},
	{"WriteSpeed", replicated.writeSpeed},
	{"Memory", replicated.memory},
}

// failOverTime cuts the power of a machine that also runs a PostgreSQL without a claim.
func (c replicated) failOverTime() {
	primary, _, _ := c.roles(databaseClaim)
	c.apply(deploymentHead("reference", primary) + "\n      volumes: [{name: data, emptyDir: {}}]" + databasePod(databasePort+1))
	reference := c.newDatabase(databasePort + 1)
	if on := c.awaitCommits(reference).on; on != primary {
		c.t.Fatalf("the reference runs on %s, although it prefers %s", on.name, primary.name)
	}
	c.cutPower(primary)
	cut := time.Now()
	outage := func(d *database) time.Duration {
		c.awaitCommits(d)
		return d.since(cut)[0].ended.Sub(cut)
	}
	with, without := outage(c.db), outage(reference)
	ratio := with.Seconds() / without.Seconds()
	c.logf("the first commit after a power cut: %.1f s with a replicated claim, %.1f s without a claim: %.2f",
		with.Seconds(), without.Seconds(), ratio)
	if ratio > 1.5 {
		c.t.Error("want at most 1.5")
	}
	c.wherry("delete --wait=false deployment reference")
}

// bareDRBD sets up DRBD with its defaults on loop devices, over a WireGuard link. The arguments are the numbers of the machine and
// of its peer, and the peer's public key and address.
const bareDRBD = `set -e; cd ` + lossyMount + `
ip link add bare type wireguard
wg set bare listen-port 51820 private-key /run/bare.key peer %[3]s endpoint %[4]s:51820 allowed-ips 10.78.0.%[2]d
ip address add 10.78.0.%[1]d/24 dev bare; ip link set bare up
fallocate -l 48M bare.img; fallocate -l 1M bare.meta
losetup --direct-io=on --sector-size 4096 /dev/loop200 bare.img; losetup --direct-io=on /dev/loop201 bare.meta
drbdmeta --force 1000 v08 /dev/loop201 flex-external create-md
drbdsetup new-resource bare; drbdsetup new-minor bare 1000 0; drbdsetup attach 1000 /dev/loop200 /dev/loop201 flexible
drbdsetup connect bare 10.78.0.%[1]d:7788 10.78.0.%[2]d:7788 --protocol=C --timeout=300 --ping-timeout=100 --ping-int=60 --connect-int=2`

// writeSpeed compares a replicated claim with bare DRBD between the same machines, and with a local claim.
func (c replicated) writeSpeed() {
	c.db.paused.Store(true)
	defer c.db.paused.Store(false)
	c.apply(claimYAML("mirrored", "replicated", "48Mi") + deploymentYAML("mirrored", c.all[0], sleeper, "mirrored"))
	primary, secondary, _ := c.roles("mirrored")
	c.apply(claimYAML("plain", "local", "48Mi") + deploymentYAML("plain", primary, sleeper, "plain"))
	mount := func(claim string) string {
		if node := c.pod(claim).Spec.NodeName; node != primary.name {
			c.t.Fatalf("%s runs on %s, want %s", claim, node, primary.name)
		}
		v := c.awaitVolume(claim, "bound", func(volume) bool { return true })
		return primary.run("grep -m 1 " + v.handle + " /proc/mounts | cut -d' ' -f2")
	}
	dirs := []string{mount("mirrored"), "/mnt", mount("plain")}
	const newKey = "umask 077; wg genkey | tee /run/bare.key | wg pubkey"
	primaryKey, secondaryKey := primary.run(newKey), secondary.run(newKey)
	primary.run(fmt.Sprintf(bareDRBD, primary.n, secondary.n, secondaryKey, secondary.address()))
	secondary.run(fmt.Sprintf(bareDRBD, secondary.n, primary.n, primaryKey, primary.address()))
	primary.is("Connected", "drbdsetup cstate 1000")
	primary.run("drbdsetup new-current-uuid 1000 --clear-bitmap && drbdsetup primary 1000 && " +
		"mke2fs -q -t ext4 -b 4096 -E nodiscard /dev/drbd1000 && mount /dev/drbd1000 /mnt")

	c.compareWrites(primary, dirs, "100 writes of 4 KiB with fdatasync", "bs=4k count=100 oflag=dsync conv=notrunc")
	c.compareWrites(primary, dirs, "16 MiB of sequential writes", "bs=1M count=16 conv=notrunc,fsync")

	primary.run("umount /mnt")
	for _, m := range []*machine{primary, secondary} {
		m.run("drbdsetup down bare && ip link delete bare && losetup -d /dev/loop200 /dev/loop201 && rm " + lossyMount + "/bare.*")
	}
	c.remove("mirrored")
	c.remove("plain")
}

// compareWrites runs dd in the directories of a replicated claim, bare DRBD and a local claim. The directories take turns, so they
// meet the same load.
func (c replicated) compareWrites(m *machine, dirs []string, what, options string) {
	c.t.Helper()
	const turns = 11
	out := m.run(fmt.Sprintf(`set -eo pipefail; for turn in $(seq %d); do for dir in %s; do
		LC_ALL=C dd if=/dev/zero of=$dir/file %s 2>&1 | sed -n 's/.*copied, \([^ ]*\) s.*/\1/p'; done; done`,
		turns, strings.Join(dirs, " "), options))
	times := make([][]float64, len(dirs))
	for i, field := range strings.Fields(out) {
		seconds, err := strconv.ParseFloat(field, 64)
		if err != nil {
			c.t.Fatal(err)
		}
		times[i%len(dirs)] = append(times[i%len(dirs)], seconds)
	}
	median := func(i int) float64 { return slices.Sorted(slices.Values(times[i]))[turns/2] }
	mirrored, bare, plain := median(0), median(1), median(2)
	c.logf("%s: %.3f s replicated, %.3f s on bare DRBD, %.3f s local: %.2f of the speed of bare DRBD, %.2f of local",
		what, mirrored, bare, plain, bare/mirrored, plain/mirrored)
	if bare/mirrored < 0.9 {
		c.t.Errorf("want at least 0.9 of bare DRBD; all times: %v", times)
	}
}

// memory adds replicated claims to a node, and counts noded's children too.
func (c replicated) memory() {
	primary, _, _ := c.roles(databaseClaim)
	const count = 8
	var claims []string
	var manifest strings.Builder
	for i := range count {
		claims = append(claims, fmt.Sprint("many-", i))
		manifest.WriteString(claimYAML(claims[i], "replicated", "8Mi"))
	}
	measure := func() int {
		// The least of several samples leaves out garbage and short-lived commands.
		out := primary.run(`noded=$(systemctl show -p MainPID --value noded); for sample in $(seq 8); do sleep 3
			for p in $noded $(pgrep -P $noded drbd); do cat /proc/$p/status; done | awk '/^RssAnon/ { n += $2 } END { print n }'
			done | sort -n | head -n 1`)
		kib, err := strconv.Atoi(out)
		if err != nil {
			c.t.Fatal(err)
		}
		return kib
	}
	before := measure()
	c.apply(manifest.String() + deploymentYAML("many", primary, sleeper, claims...))
	if node := c.pod("many").Spec.NodeName; node != primary.name {
		c.t.Fatalf("the pod runs on %s, although it prefers %s", node, primary.name)
	}
	for _, claim := range claims {
		c.inSync(claim)
	}
	after := measure()
	c.logf("noded has %d KiB before and %d KiB after %d replicated claims: %d KiB for each", before, after, count, (after-before)/count)
	if after-before > count<<10 {
		c.t.Error("want at most 1024 KiB for each")
	}
	c.wherry("delete deployment/many pvc/" + strings.Join(claims, " pvc/"))
}
