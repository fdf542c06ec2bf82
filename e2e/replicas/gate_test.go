package replicas

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"sync"
	"testing"
	"time"
)

var (
	longSoak  = flag.Duration("long-soak", time.Hour, "the length of the gate on ext4 with Linux 6.1")
	shortSoak = flag.Duration("short-soak", 10*time.Minute, "the length of the gate on each other system")
)

// scarce is the memory, in KiB, that remains for the page cache and for the kernel's allocations.
const scarce = 28 << 10

// gateSize is the size of each volume, in bytes.
const gateSize = 128 << 20

// TestGate looks for the deadlocks of which DRBD's guide warns on loop devices. Each guest is the primary of one volume and the
// secondary of the other, so each guest needs memory to complete the writes by which its peer frees memory. Package local builds
// the volumes.
func TestGate(t *testing.T) {
	for _, kernel := range kernels {
		for _, fileSystem := range []string{"ext4", "xfs", "btrfs"} {
			sys, length := system{kernel, fileSystem}, *shortSoak
			if sys == (system{"6.1", "ext4"}) {
				length = *longSoak
			}
			t.Run(kernel+"-"+fileSystem, func(t *testing.T) { soak(t, sys, length) })
		}
	}
}

// gate is the state of one run of TestGate.
type gate struct {
	t         *testing.T
	guests    [2]*guest // controld runs on the first
	databases [2]*database
	objects   int
}

func soak(t *testing.T, sys system, length time.Duration) {
	s := &gate{t: t, guests: bootPair(t, sys)}
	s.logf("Linux %s", s.guests[0].run("uname -r"))
	for _, g := range s.guests {
		// A volume's users have a memory cgroup, as a pod has. The kernel limits the dirty pages of each such cgroup.
		g.run("echo +memory >/sys/fs/cgroup/cgroup.subtree_control")
	}
	volumes := [2]*volume{newVolume(s.guests[0], 0, gateSize), newVolume(s.guests[1], 1, gateSize)}
	volumes[0].measureFsync()
	s.startControld()
	for i, v := range volumes {
		s.databases[i] = newDatabase(t, v)
	}
	s.awaitCommits()
	eventually(t, s.commitObject)

	round := []func(){s.flood, s.freeze, s.suspend, s.failOver}
	began, steps := time.Now(), 0
	for ; steps < len(round) || time.Since(began) < length; steps++ {
		s.logf("round %d, step %d", steps/len(round)+1, steps%len(round)+1)
		round[steps%len(round)]()
	}
	s.logf("%d rounds and %d steps in %v", steps/len(round), steps%len(round), time.Since(began).Round(time.Second))
	for _, g := range s.guests {
		stalls := g.sum("/proc/vmstat", `allocstall_\w+`)
		s.logf("%v: %d pages reclaimed, %d allocations waited for reclaim", g, g.sum("/proc/vmstat", "pgsteal_file"), stalls)
		if stalls == 0 {
			t.Errorf("memory was never scarce on %v", g)
		}
	}
	s.squeeze(0)
	s.compareCopies()
}

func (s *gate) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// startControld starts controld with the OOM score of its package. The program is on a tmpfs: its code does not fit into the scarce
// page cache, so controld would otherwise thrash with or without a suspended volume.
func (s *gate) startControld() {
	unit, err := os.ReadFile("../../packaging/systemd/controld.service")
	if err != nil {
		s.t.Fatal(err)
	}
	score := regexp.MustCompile(`(?m)^OOMScoreAdjust=(\S+)`).FindSubmatch(unit)
	if score == nil {
		s.t.Fatal("controld.service has no OOMScoreAdjust")
	}
	s.guests[0].run(`cd /disk
		echo 'gate-token-0123456789,gate,gate,"system:masters"' >tokens
		printf 'name: c1\ndata-dir: /disk/controld\nadvertise-address: 10.1.0.1\ntoken-auth-file: /disk/tokens\n' >controld.yaml
		controld init --config /disk/controld.yaml
		echo %s >/proc/self/oom_score_adj
		cp /payload/controld /run/
		/run/controld --config /disk/controld.yaml --log-level warn >/dev/console 2>&1 &`, score[1])
}

// commitObject creates an object, for which controld syncs its log. The client runs on the other guest.
func (s *gate) commitObject() error {
	s.objects++
	return s.guests[1].try(`curl -sSk --fail-with-body -H 'Authorization: Bearer gate-token-0123456789' -H 'Content-Type: application/json' \
		-d '{"metadata": {"name": "c%d"}}' https://10.1.0.1:6443/api/v1/namespaces/default/configmaps`, s.objects)
}

func (s *gate) squeeze(leave int) {
	for _, g := range s.guests {
		g.must("Squeeze", leave)
	}
}

func (s *gate) awaitCommits() {
	s.t.Helper()
	for _, d := range s.databases {
		d.awaitCommits()
	}
}

// onPrimaries runs a script in the directories of both volumes at the same time, as a user of each volume.
func (s *gate) onPrimaries(script string) {
	s.t.Helper()
	s.forBoth(func(d *database) error { return d.primary.Load().try("%s; cd %s; %s", d.asUser(), d.dir(), script) })
}

// forBoth calls do for both volumes at the same time.
func (s *gate) forBoth(do func(*database) error) {
	s.t.Helper()
	var calls sync.WaitGroup
	for _, d := range s.databases {
		calls.Go(func() {
			if err := do(d); err != nil {
				s.t.Error(err)
			}
		})
	}
	calls.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// write returns a command that writes to the page cache. The content differs each time, so a missed block shows at the end.
func write(mib int) string {
	return fmt.Sprintf("yes %d | dd of=bulk bs=1M count=%d iflag=fullblock conv=notrunc status=none", time.Now().UnixNano(), mib)
}

// flood makes memory scarce, and writes more than the kernel's limit of dirty pages, in both directions.
func (s *gate) flood() {
	s.squeeze(scarce)
	s.onPrimaries(write(12) + "; fallocate -l 24M bulk")
	s.awaitCommits()
}

// freeze takes snapshots of both volumes while they have dirty pages.
func (s *gate) freeze() {
	s.onPrimaries(write(2))
	s.forBoth(func(d *database) error {
		g := d.primary.Load()
		_, err := d.call(g, "Snapshot")
		if err == nil {
			_, err = d.call(g, "DeleteSnapshot")
		}
		return err
	})
	s.awaitCommits()
}

// suspend fills the page cache of a suspended volume beside controld, while memory is scarce. Then the volume continues alone, and
// resyncs.
func (s *gate) suspend() {
	g := s.guests[0]
	d, other := s.databases[0], s.databases[1]
	if d.primary.Load() != g {
		d, other = other, d
	}
	s.squeeze(scarce)
	reference := s.timeCommits("before the suspension")
	// The volume's users are meant to hang now. The writer must not hang at once: its file is clean, and it needs no journal.
	g.run("echo 0 >/proc/sys/kernel/hung_task_timeout_secs; mount -o remount,lazytime,barrier=0 %[1]s; sync %[1]s/bulk", d.dir())
	d.suspend()
	g.run("%s; cd %s; (%s) >/dev/console 2>&1 &", d.asUser(), d.dir(), write(24))
	dirty := s.awaitDirty(g)
	before, _ := d.commits()
	slowest := s.timeCommits(fmt.Sprintf("beside %v, which is suspended with %d KiB dirty", d, dirty))
	other.awaitCommits()
	if after, _ := d.commits(); len(after) != len(before) {
		s.t.Fatalf("%v acknowledged %d commits while it was suspended", d, len(after)-len(before))
	}
	s.logf("the slowest request to controld took %v, and %v before the suspension", slowest, reference)
	d.do(g, "Resume")
	d.awaitCommits() // until now, PostgreSQL may be in the wait that began with the suspension
	g.run("echo 120 >/proc/sys/kernel/hung_task_timeout_secs")
	d.connect()
	s.onPrimaries(write(2))
	d.awaitSync()
}

// timeCommits has controld commit three objects, and returns the longest time. The kernel's figures tell a controld that is blocked
// from a controld that has too little memory for its code.
func (s *gate) timeCommits(when string) (slowest time.Duration) {
	g := s.guests[0]
	s.logf("controld commits %s: %d KiB available, a limit of %d KiB dirty, %d major page faults so far", when,
		g.sum("/proc/meminfo", "MemAvailable:"), 4*g.sum("/proc/vmstat", "nr_dirty_threshold"), g.sum("/proc/vmstat", "pgmajfault"))
	for range 3 {
		began := time.Now()
		if err := s.commitObject(); err != nil {
			s.t.Fatalf("controld does not commit %s: %v", when, err)
		}
		slowest = max(slowest, time.Since(began))
	}
	return slowest.Round(time.Millisecond)
}

// awaitDirty waits until the dirty pages have stopped growing, at the limit of the volume or of the machine, and returns their
// size in KiB.
func (s *gate) awaitDirty(g *guest) int {
	dirty, steady := 0, 0
	eventually(s.t, func() error {
		now := g.sum("/proc/meminfo", "Dirty:|Writeback:")
		steady++
		if now > dirty+256 {
			steady = 0
		}
		dirty = now
		if steady < 10 || dirty == 0 {
			return fmt.Errorf("%v has %d KiB of dirty pages, want a steady size", g, dirty)
		}
		return nil
	})
	return dirty
}

// failOver swaps the roles of both volumes while their clients write.
func (s *gate) failOver() {
	for _, d := range s.databases {
		old := d.primary.Load()
		d.suspend()
		d.promote()
		d.stepDown(old)
		d.start()
		d.connect()
	}
	for _, d := range s.databases {
		d.awaitCommits()
		d.verify()
		d.awaitSync()
	}
}

// compareCopies checks the commits and the file systems, and that both images of each volume are equal.
func (s *gate) compareCopies() {
	for _, d := range s.databases {
		d.stopClient()
		s.logf("%v has all %d acknowledged commits", d, d.verify())
		g := d.primary.Load()
		d.stepDown(g)
		d.compareCopies(g)
	}
}
