package replicas

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/volumes/local"
)

// TestDriver takes a volume of package local through its life on the kernel's DRBD.
func TestDriver(t *testing.T) {
	for _, sys := range []system{{"6.1", "ext4"}, {"6.1", "btrfs"}, {"6.12", "ext4"}, {"6.12", "xfs"}} {
		t.Run(sys.kernel+"-"+sys.fileSystem, func(t *testing.T) {
			guests := bootPair(t, sys)
			l := &life{volume: describeVolume(guests[0], 0, 16<<20), t: t, first: guests[0], second: guests[1]}
			for _, step := range []struct {
				name string
				run  func()
			}{
				{"convert", l.convert},
				{"suspend", l.suspendBeside},
				{"grow", l.grow},
				{"snapshot", l.snapshot},
				{"fail over", l.failOver},
				{"convert back", l.convertBack},
			} {
				t.Log(time.Now().Format(time.TimeOnly), step.name)
				step.run()
			}
		})
	}
}

// life is the state of one run of TestDriver. The first guest is the primary until the failover.
type life struct {
	*volume
	t             *testing.T
	first, second *guest
	plain         *volume
}

// refused expects an error of a method of the driver.
func (l *life) refused(g *guest, method, message string) {
	l.t.Helper()
	if _, err := l.call(g, method); !strings.Contains(fmt.Sprint(err), message) {
		l.t.Errorf("%s on %v returned %v, want an error with %q", method, g, err, message)
	}
}

// prints expects a text in the output of a script.
func (l *life) prints(g *guest, want, script string, args ...any) {
	l.t.Helper()
	if got := g.run(script, args...); !strings.Contains(got, want) {
		l.t.Errorf("%v: %s printed %q, want %q", g, fmt.Sprintf(script, args...), got, want)
	}
}

// convert begins with a module that the package drbd-utils has loaded on the first guest, and without a module on the second.
func (l *life) convert() {
	g := l.first
	g.run("rmmod drbd; modprobe drbd; drbdsetup new-resource foreign")
	l.second.run("rmmod drbd")
	l.spec.Options = []string{"barrier", "discard"}
	l.must(g, "Stage")
	g.run("echo plain >%s/file", l.dir())
	l.refused(g, "AddMetadata", "still mounted")
	l.must(g, "Unstage")
	l.refused(g, "AddMetadata", `the resource "foreign"`)
	g.run("drbdsetup del-resource foreign")
	l.replicate()

	l.prints(g, "nobarrier", "grep ' %s ' /proc/mounts", l.dir())
	l.prints(g, "10", "cat /sys/class/bdi/$(mountpoint -d %s)/max_ratio", l.dir())
	l.refused(l.second, "Stage", "not the working primary")
	if !l.must(l.second, "Inspect").Complete {
		l.t.Error("the second copy is in sync, but not complete")
	}
	l.plain = l.measureFsync()
}

// suspendBeside uses a plain volume while a freeze of the replicated volume hangs.
func (l *life) suspendBeside() {
	g := l.first
	changes := new(int64)
	watch := func(above int64) {
		eventually(l.t, func() error {
			if err := g.call("Changes", l.device(g).call, changes); err != nil || *changes <= above {
				return fmt.Errorf("the watch has reported %d changes, want more than %d: %v", *changes, above, err)
			}
			return nil
		})
	}
	watch(0)
	g.run("echo 0 >/proc/sys/kernel/hung_task_timeout_secs; echo suspended >>%s/file", l.dir())
	l.suspend()
	g.run("(fsfreeze -f %s && echo >/run/freeze-done) >/dev/console 2>&1 &", l.dir())
	for _, method := range []string{"Snapshot", "Expand", "Unstage"} {
		l.refused(g, method, "is suspended")
	}
	l.refused(g, "Delete", "DRBD still uses")
	l.plain.must(g, "Snapshot")
	l.plain.must(g, "Unstage")
	l.plain.must(g, "Stage")
	l.plain.must(g, "Unstage")
	g.run("[ ! -e /run/freeze-done ]")

	before := *changes
	l.do(g, "Resume")
	g.run("until [ -e /run/freeze-done ]; do sleep 1; done")
	l.must(g, "Thaw")
	g.run("echo alone >>%[1]s/file; sync %[1]s/file; echo 120 >/proc/sys/kernel/hung_task_timeout_secs", l.dir())
	l.connect()
	l.awaitSync()
	watch(before)
}

// grow also needs larger metadata.
func (l *life) grow() {
	g := l.first
	l.spec.Size = 144 << 20
	l.must(g, "Grow")
	l.must(l.second, "Grow")
	l.refused(g, "Expand", "both copies")
	l.do(g, "Resize")
	l.must(g, "Expand")
	l.prints(g, "write through", "cat /sys/block/drbd%d/queue/write_cache", l.minor(g))
	g.run("fallocate -l 100M %[1]s/large; rm %[1]s/large; sync -f %[1]s; ! fstrim %[1]s", l.dir())
	l.awaitSync()
	for _, g := range []*guest{l.first, l.second} {
		if blocks, err := strconv.ParseInt(g.run("stat -c %%b %s", l.image()), 10, 64); err != nil || blocks*512 < l.spec.Size {
			l.t.Errorf("%v has reserved %d of %d bytes: %v", g, blocks*512, l.spec.Size, err)
		}
	}
}

const lines = "plain\nsuspended\nalone\ngrown"

func (l *life) snapshot() {
	g := l.first
	g.run("echo grown >>%s/file", l.dir())
	l.must(g, "Snapshot")
	l.prints(g, `snapshot"`, "cat /disk/snapshots/%v/about.json", l)
	l.prints(g, lines, "e2fsck -fn /disk/snapshots/%[1]v/image; debugfs -R 'cat file' /disk/snapshots/%[1]v/image", l)
}

func (l *life) failOver() {
	l.suspend()
	l.do(l.second, "Detach") // the grown metadata must be readable
	l.do(l.second, "Attach")
	l.promote()
	l.stepDown(l.first)
	l.prints(l.second, lines, "cat %s/file", l.dir())
	l.connect()
	l.awaitSync()
	l.stepDown(l.second)
	l.compareCopies(l.second)
}

func (l *life) convertBack() {
	l.refused(l.second, "MakePlain", "DRBD still uses")
	l.do(l.first, "Detach")
	l.do(l.second, "Detach")
	l.must(l.first, "Delete")
	l.prints(l.first, lines, "cd /disk/trash/%v; [ ! -e metadata ]; debugfs -R 'cat file' image", l)
	l.spec.Replicated = false
	l.refused(l.second, "Stage", "copy of a replicated volume")
	if got := l.must(l.second, "MakePlain"); got.Kind != local.Plain {
		l.t.Errorf("the data are %+v, want a plain image", got)
	}
	l.must(l.second, "Stage")
	l.prints(l.second, lines, "grep ' %[1]s ' /proc/mounts | grep -qv nobarrier; cat %[1]s/file", l.dir())
	l.must(l.second, "Unstage")
	for _, g := range []*guest{l.first, l.second} {
		eventually(l.t, func() error { return g.try(`! ls /sys/block/*/loop /sys/block | grep -E 'backing_file|drbd|dm-'`) })
	}
}
