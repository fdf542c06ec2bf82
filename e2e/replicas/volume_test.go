package replicas

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
)

// image returns the commands that attach a file to a loop device as volumes/local does. They create the file if it is missing.
func image(name string, mib, loop int) string {
	return fmt.Sprintf(`if [ ! -e /disk/%[1]s ]; then
			touch /disk/%[1]s
			if grep -q '/disk btrfs' /proc/mounts; then chattr +C /disk/%[1]s; fi
			fallocate -l %[2]dM /disk/%[1]s
		fi
		losetup --direct-io=on --sector-size 4096 /dev/loop%[3]d /disk/%[1]s
		`, name, mib, loop)
}

const mkfs = "mke2fs -q -F -t ext4 -b 4096 -i 16384 -m 0 -E nodiscard,lazy_itable_init=1,lazy_journal_init=1"

// volume is ext4 on DRBD on a loop device in each guest of a pair. The test decides which guest is the primary.
type volume struct {
	minor   int
	primary atomic.Pointer[guest]
}

// newVolume creates a volume whose copies are in sync, and mounts it.
func newVolume(primary *guest, minor int) *volume {
	primary.t.Helper()
	v := &volume{minor: minor}
	v.primary.Store(primary)
	for _, g := range []*guest{primary, primary.peer} {
		g.run(image(v.String()+".img", 128, 2*minor)+image(v.String()+".meta", 1, 2*minor+1)+`
			chattr +S /disk/%[1]v.img
			drbdmeta --force %[2]d v08 /dev/loop%[4]d flex-external create-md
			drbdsetup new-resource %[1]v
			drbdsetup new-minor %[1]v %[2]d 0
			drbdsetup attach %[2]d /dev/loop%[3]d /dev/loop%[4]d flexible --fencing=resource-and-stonith --on-io-error=detach \
				--c-plan-ahead=0 --resync-rate=20M --c-min-rate=0
			mkdir %[5]s /sys/fs/cgroup/%[1]v`, v, minor, 2*minor, 2*minor+1, v.dir())
	}
	v.connect()
	v.await(primary, "cs:Connected")
	primary.run("drbdsetup new-current-uuid %d --clear-bitmap", minor) // both images contain only zeros
	v.awaitSync()
	primary.run("drbdsetup primary %[1]d; %[2]s /dev/drbd%[1]d; %[3]s", minor, mkfs, v.mount())
	return v
}

func (v *volume) String() string { return fmt.Sprint("v", v.minor) }

func (v *volume) dir() string { return "/run/" + v.String() }

// mount returns the command that mounts the volume. The file system must send no flushes (trap 10). That is safe because the
// images have the attribute S, which makes every write to them synchronous.
func (v *volume) mount() string {
	return fmt.Sprintf("mount -t ext4 -o barrier=0 /dev/drbd%d %s", v.minor, v.dir())
}

// asUser returns a command that moves the shell into the cgroup of the volume's users.
func (v *volume) asUser() string { return fmt.Sprintf("echo $$ >/sys/fs/cgroup/%v/cgroup.procs", v) }

func (v *volume) addresses(g *guest) string {
	return fmt.Sprintf("%s:%[3]d %[2]s:%[3]d", g.address(), g.peer.address(), 7800+v.minor)
}

// connect connects both guests with a new secret. The time limits are the longest that DRBD accepts.
func (v *volume) connect() {
	g := v.primary.Load()
	g.t.Helper()
	options := "--protocol=C --timeout=600 --ping-timeout=300 --ping-int=120 --socket-check-timeout=5 --connect-int=10 " +
		"--cram-hmac-alg=sha256 --shared-secret=" + rand.Text()
	g.run("drbdsetup connect %v %s %s", v, v.addresses(g), options)
	g.peer.run("drbdsetup connect %v %s %s --discard-my-data", v, v.addresses(g.peer), options)
}

func (v *volume) disconnect(g *guest) {
	g.t.Helper()
	g.run("drbdsetup disconnect %s --force", v.addresses(g))
}

// await waits until the volume's line in /proc/drbd matches a regular expression.
func (v *volume) await(g *guest, pattern string) {
	g.t.Helper()
	want := regexp.MustCompile(fmt.Sprintf(`(?m)^ *%d: .*%s`, v.minor, pattern))
	eventually(g.t, func() error {
		if state := g.must("Read", "/proc/drbd"); !want.MatchString(state) {
			return fmt.Errorf("%v on %v is not %q:\n%s", v, g, pattern, strings.TrimSpace(state))
		}
		return nil
	})
}

func (v *volume) awaitSync() {
	g := v.primary.Load()
	g.t.Helper()
	v.await(g, "cs:Connected .* ds:UpToDate/UpToDate")
	v.await(g.peer, "cs:Connected .* ds:UpToDate/UpToDate")
}

// suspend makes the primary lose its peer.
func (v *volume) suspend() {
	g := v.primary.Load()
	g.t.Helper()
	v.disconnect(g.peer)
	v.await(g, "ds:UpToDate/DUnknown . s")
	v.disconnect(g)
}

// stepDown ends the users of a suspended primary, and demotes it.
func (v *volume) stepDown(g *guest) {
	g.t.Helper()
	g.run(`echo 1 >/sys/fs/cgroup/%[1]v/cgroup.kill
		drbdsetup resume-io %[2]d
		while grep -q 'populated 1' /sys/fs/cgroup/%[1]v/cgroup.events; do sleep 1; done
		umount %[3]s
		drbdsetup secondary %[2]d`, v, v.minor, v.dir())
}

// promote makes the disconnected secondary the primary, and mounts the volume there.
func (v *volume) promote() {
	g := v.primary.Load().peer
	g.t.Helper()
	g.run("sync /disk/%[1]v.img; drbdsetup primary %[2]d --force; %[3]s", v, v.minor, v.mount())
	v.primary.Store(g)
}
