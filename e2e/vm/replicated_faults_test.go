package vm

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"
)

var (
	rounds    = flag.Int("rounds", 30, "the most random rounds of TestReplicatedClaims")
	roundTime = flag.Duration("rounds-time", 45*time.Minute, "the time after which no random round begins, except for the first ten")
	seed      = flag.Uint64("seed", 0, "the seed of the random rounds; 0 chooses one")
)

// faults has the rows of the fault table in docs/reference/replication.md.
var faults = []step{
	{"PrimaryDies", replicated.primaryDies},
	{"SecondaryDies", replicated.secondaryDies},
	{"LinkCut", replicated.linkCut},
	{"PrimaryCutOff", replicated.primaryCutOff},
	{"SecondaryCutOff", replicated.secondaryCutOff},
	{"BothDiePrimaryReturns", replicated.bothDiePrimaryReturns},
	{"BothDieSecondaryReturns", replicated.bothDieSecondaryReturns},
	{"AcceptLoss", replicated.acceptLoss},
	{"ControlPlaneDown", replicated.controlPlaneDown},
	{"SecondaryDiskFails", replicated.secondaryDiskFails},
	{"PrimaryDiskFails", replicated.primaryDiskFails},
	{"PrimaryDiskDies", replicated.primaryDiskDies},
	{"PrimaryReboots", replicated.primaryReboots},
	{"NodedKilled", replicated.nodedKilled},
	{"NodedStopped", replicated.nodedStopped},
	{"Recover", replicated.recoverMember},
	{"SecondaryStaysAway", replicated.secondaryStaysAway},
}

func (c replicated) primaryDies() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.cutPower(primary)
	c.servesOn(secondary)
	c.hasEvent(databaseClaim, "FailedOver")
	c.shows("claim default/"+databaseClaim, "status") // as a consequence of NodeLost
}

// secondaryDies also checks that the secondary receives only what has changed.
func (c replicated) secondaryDies() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.cutPower(secondary)
	c.servesOn(primary)
	c.hasEvent(databaseClaim, "ReplicaLost")
	c.powerOn(secondary)
	c.inSync(databaseClaim)
	sizes := secondary.run(`dmesg | sed -n 's/.*Began resync as SyncTarget (will sync \([0-9]*\) KB.*/\1/p'`)
	c.logf("the resync has copied %s KiB", sizes)
	if sizes == "" {
		c.t.Error("the kernel has logged no resync")
	}
	for size := range strings.FieldsSeq(sizes) {
		if kib, err := strconv.Atoi(size); err != nil || kib > 32<<10 {
			c.t.Errorf("the resync has copied %s KiB, want less than half of the volume", size)
		}
	}
}

func (c replicated) linkCut() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.cut(primary, secondary, replicaLink)
	c.servesOn(primary)
	c.awaitVolume(databaseClaim, "degraded", func(v volume) bool { return !v.InSync && v.condition.Reason == "Degraded" })
	c.shows("ClaimDegraded", "status")
}

// primaryCutOff leaves the client connected to the primary, which must acknowledge nothing, also when it steps down (trap 1).
func (c replicated) primaryCutOff() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.isolate(primary)
	c.servesOn(secondary)
	primary.is(" s---", "cat /proc/drbd")
}

func (c replicated) secondaryCutOff() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.isolate(secondary)
	c.servesOn(primary)
}

func (c replicated) bothDiePrimaryReturns() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.cutPower(primary, secondary)
	c.powerOn(primary)
	c.servesOn(primary)
}

func (c replicated) bothDieSecondaryReturns() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.cutPower(primary, secondary)
	c.powerOn(secondary)
	c.logf("%s", c.shows("ClaimWaiting", "status"))
	c.refuses("--accept-loss", "volume promote "+databaseClaim+" "+secondary.name)
	c.expectNoCommits(c.db)
	c.awaitVolume(databaseClaim, "waiting for its primary", func(v volume) bool {
		return v.Primary == primary.name && v.condition.Reason == "Waiting"
	})
}

// acceptLoss promotes a secondary that was in sync when both machines lost their power. Wherry cannot prove that such a copy is
// complete, but its image is synchronous, so no commit may be missing (trap 6).
func (c replicated) acceptLoss() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.cutPower(primary, secondary)
	c.powerOn(secondary)
	promote := "volume promote " + databaseClaim + " " + secondary.name + " --accept-loss"
	c.shows(promote, "status")
	c.logf("%s", c.wherry(promote))
	c.servesOn(secondary)
}

// controlPlaneDown also checks that a suspended volume blocks neither another volume nor the shutdown.
func (c replicated) controlPlaneDown() {
	primary, secondary, _ := c.roles(databaseClaim)
	c.apply(claimYAML("beside", "local", "16Mi") + deploymentYAML("beside", primary,
		"while :; do echo x | dd of=/data/x conv=fsync 2>/dev/null && echo written; sleep 1; done", "beside"))
	const writes = "cat /var/log/pods/*_beside-*/main/*.log | grep -c written"
	primary.is("written", "cat /var/log/pods/*_beside-*/main/*.log")
	for _, m := range c.all {
		m.run("systemctl disable --now controld")
	}
	c.servesOn(primary)

	c.cut(primary, secondary, replicaLink)
	primary.is(" s---", "cat /proc/drbd")
	c.expectNoCommits(c.db)
	primary.is("more", fmt.Sprintf("test $(%s) -gt $((%s + 5)) && echo more", writes, primary.run(writes)))
	began := time.Now()
	primary.powerOff()
	c.logf("the shutdown with a suspended volume took %v", time.Since(began).Round(time.Second))

	c.repairLinks()
	c.powerOn(primary)
	primary.is("active", "systemctl is-active noded")
	c.expectNoCommits(c.db)
	for _, m := range c.all {
		m.run("systemctl enable --now --no-block controld")
	}
	c.verify(c.db)
	c.wherry("delete --wait=false deployment/beside pvc/beside")
}

// secondaryDiskFails also checks that the third node replaces the copy.
func (c replicated) secondaryDiskFails() {
	primary, secondary, third := c.roles(databaseClaim)
	secondary.failFile(c.inSync(databaseClaim).image())
	c.awaitVolume(databaseClaim, "on the third node", func(v volume) bool { return v.InSync && v.Secondary == third.name })
	c.hasEvent(databaseClaim, "ReplicaReplaced")
	c.servesOn(primary)
}

func (c replicated) primaryDiskFails() {
	primary, secondary, _ := c.roles(databaseClaim)
	primary.failFile(c.inSync(databaseClaim).image())
	c.awaitFailOver(secondary)
}

// primaryDiskDies fails the whole disk, with the node's stored record and the state of its controld.
func (c replicated) primaryDiskDies() {
	primary, secondary, _ := c.roles(databaseClaim)
	primary.failDisk()
	c.avoid(primary)
	c.awaitFailOver(secondary)
	c.cutPower(primary) // the disk's file system needs a reboot
}

// awaitFailOver waits until a machine has taken over from a primary that may still acknowledge commits for a while.
func (c replicated) awaitFailOver(to *machine) {
	c.t.Helper()
	c.awaitVolume(databaseClaim, "on "+to.name, func(v volume) bool { return v.Primary == to.name })
	c.servesOn(to)
}

func (c replicated) primaryReboots() {
	primary, secondary, _ := c.roles(databaseClaim)
	primary.powerOff()
	c.powerOn(primary)
	c.servesOn(secondary)
}

// nodedKilled checks that the kernel continues without noded, and that a new noded takes over without a change of the record.
func (c replicated) nodedKilled() {
	primary, secondary, _ := c.roles(databaseClaim)
	before := c.inSync(databaseClaim)
	for _, m := range []*machine{primary, secondary} {
		m.run(killNoded + "; systemctl restart noded")
		c.servesOn(primary)
	}
	if after := c.inSync(databaseClaim); after.Epoch != before.Epoch {
		c.t.Errorf("the record has changed from %v to %v", before, after)
	}
}

const killNoded = "systemctl kill -s KILL --kill-whom=main noded"

// nodedStopped leaves the primary suspended and without its noded, which later has to step down. Meanwhile the controld on the
// same disk has to commit.
func (c replicated) nodedStopped() {
	primary, secondary, third := c.roles(databaseClaim)
	primary.run("systemctl stop noded")
	c.awaitFailOver(secondary)
	primary.is(" s---", "cat /proc/drbd")
	third.run("systemctl stop controld")
	c.avoid(third)
	c.shows("annotated", "annotate --overwrite namespace default written="+strconv.FormatInt(time.Now().Unix(), 10))
	primary.is(" s---", "cat /proc/drbd")
}

// recoverMember rewinds the record: the third member misses a fail-over, and then continues the cluster alone.
func (c replicated) recoverMember() {
	primary, secondary, third := c.roles(databaseClaim)
	third.run("systemctl stop controld")
	c.avoid(third)
	c.wherry("volume move --evict " + databaseClaim + " " + secondary.name)
	c.awaitFailOver(secondary)
	for _, m := range []*machine{primary, secondary} {
		m.run("systemctl stop controld && controld leave")
	}
	third.run("wherry cluster recover --yes && systemctl start controld")
	c.awaitFailOver(secondary)
	c.join(primary)
	c.join(secondary)
	c.settle()
	c.linkCut() // the workers must have left the verification behind
}

// replaceAfter is how long the controller waits for an absent secondary.
const replaceAfter = 15 * time.Minute

// secondaryStaysAway also checks that the replaced copy goes to the trash when its machine returns.
func (c replicated) secondaryStaysAway() {
	primary, secondary, third := c.roles(databaseClaim)
	before := c.inSync(databaseClaim)
	began := time.Now()
	c.cutPower(secondary)
	c.servesOn(primary)
	time.Sleep(time.Until(began.Add(replaceAfter - time.Minute)))
	c.awaitVolume(databaseClaim, "on the third node", func(v volume) bool { return v.Secondary == third.name })
	took := time.Since(began).Round(time.Second)
	c.logf("the third node was chosen after %v", took)
	if took < replaceAfter {
		c.t.Errorf("want at least %v", replaceAfter)
	}
	c.inSync(databaseClaim)
	c.powerOn(secondary)
	c.isTrashed(before, secondary)
}

// randomRounds causes one to three faults in each round, at random moments, so later faults meet a fail-over or a resync.
func (c replicated) randomRounds() {
	chosen := *seed
	if chosen == 0 {
		chosen = rand.Uint64()
	}
	c.logf("-seed=%d", chosen)
	random := rand.New(rand.NewPCG(chosen, 0))
	began := time.Now()
	for round := 1; round <= *rounds && (round <= 10 || time.Since(began) < *roundTime); round++ {
		primary, secondary, third := c.roles(databaseClaim)
		targets := []*machine{primary, primary, primary, secondary, secondary, third}
		for range 1 + random.IntN(3) {
			m := targets[random.IntN(len(targets))]
			switch random.IntN(6) {
			case 0, 1:
				c.cutPower(m)
			case 2:
				c.isolate(m)
			case 3:
				c.cut(primary, secondary, replicaLink)
			case 4:
				c.repairLinks()
				c.logf("repaired all links")
			case 5:
				_, err := m.try(killNoded) // the machine may be off
				c.logf("killed noded on %s: %v", m.name, err)
			}
			time.Sleep(time.Duration(random.Int64N(int64(40 * time.Second))))
		}
		c.endFaults()
		c.settle()
		c.logf("round %d has passed", round)
	}
}
