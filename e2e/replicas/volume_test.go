package replicas

import (
	"crypto/rand"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// volume is a volume of package local in each guest of a pair. The test decides which guest is the primary.
type volume struct {
	number  int
	spec    volumes.Persistent
	primary atomic.Pointer[guest]
}

// describeVolume returns a plain volume that has no data yet.
func describeVolume(g *guest, number int, size int64) *volume {
	g.t.Helper()
	v := &volume{number: number}
	v.spec = volumes.Persistent{Handle: v.String(), Size: size}
	v.primary.Store(g)
	for _, g := range []*guest{g, g.peer} {
		g.run("mkdir %s /sys/fs/cgroup/%v", v.dir(), v)
	}
	return v
}

// newVolume creates a volume whose copies are in sync, and mounts it.
func newVolume(primary *guest, number int, size int64) *volume {
	primary.t.Helper()
	v := describeVolume(primary, number, size)
	v.must(primary, "CreatePlain")
	v.replicate()
	return v
}

// replicate gives a plain volume a second copy, and mounts it.
func (v *volume) replicate() {
	g := v.primary.Load()
	g.t.Helper()
	v.spec.Replicated = true
	if first, second := v.must(g, "AddMetadata"), v.must(g.peer, "CreateEmpty"); !first.Complete || second.Complete {
		g.t.Fatalf("the new copies are %+v and %+v, want only the first complete", first, second)
	}
	v.do(g, "Attach")
	v.do(g.peer, "Attach")
	v.do(g, "Promote")
	v.connect()
	v.must(g, "Stage")
	v.awaitSync()
}

func (v *volume) String() string { return fmt.Sprint("v", v.number) }

func (v *volume) dir() string { return "/run/" + v.String() }

func (v *volume) image() string { return "/disk/volumes/" + v.String() + "/image" }

// volumeCall is the agent's VolumeCall.
type volumeCall struct {
	Method string
	Volume volumes.Persistent
}

// call calls a method of a guest's driver, and returns what the guest has of the volume afterwards.
func (v *volume) call(g *guest, method string) (local.Replica, error) {
	after := new(local.Replica)
	if err := g.call("Volume", volumeCall{method, v.spec}, after); err != nil {
		return local.Replica{}, err
	}
	return *after, nil
}

// must is like call, but fails the test on an error.
func (v *volume) must(g *guest, method string) local.Replica {
	g.t.Helper()
	after, err := v.call(g, method)
	if err != nil {
		g.t.Fatal(err)
	}
	return after
}

func (v *volume) device(g *guest) remoteDevice {
	return remoteDevice{g, deviceCall{Handle: v.String()}}
}

// do calls a method of the volume's device, which must succeed.
func (v *volume) do(g *guest, method string) {
	g.t.Helper()
	if err := v.device(g).do(method); err != nil {
		g.t.Fatal(err)
	}
}

func (v *volume) address(g *guest) netip.AddrPort {
	g.t.Helper()
	return netip.AddrPortFrom(netip.MustParseAddr(g.address()), v.must(g, "Inspect").Port)
}

func (v *volume) minor(g *guest) int { return int(v.address(g).Port()) - drbd.FirstPort }

// asUser returns a command that moves the shell into the cgroup of the volume's users.
func (v *volume) asUser() string { return fmt.Sprintf("echo $$ >/sys/fs/cgroup/%v/cgroup.procs", v) }

// connect connects both guests with a new secret.
func (v *volume) connect() {
	primary := v.primary.Load()
	primary.t.Helper()
	secret := rand.Text()
	for _, g := range []*guest{primary, primary.peer} {
		peer := drbd.Peer{Local: v.address(g), Remote: v.address(g.peer), Secret: secret, Discard: g != primary}
		if err := v.device(g).Connect(g.t.Context(), peer); err != nil {
			g.t.Fatal(err)
		}
	}
}

// await waits until the volume's line in /proc/drbd matches a regular expression.
func (v *volume) await(g *guest, pattern string) {
	g.t.Helper()
	want := regexp.MustCompile(fmt.Sprintf(`(?m)^ *%d: .*%s`, v.minor(g), pattern))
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
	v.do(g.peer, "Disconnect")
	v.await(g, "ds:UpToDate/DUnknown . s")
	v.do(g, "Disconnect")
}

// stepDown ends the users of a primary, which may be suspended, and demotes it.
func (v *volume) stepDown(g *guest) {
	g.t.Helper()
	g.run("echo 1 >/sys/fs/cgroup/%v/cgroup.kill", v)
	v.do(g, "Resume")
	v.must(g, "Thaw")
	g.run("while grep -q 'populated 1' /sys/fs/cgroup/%v/cgroup.events; do sleep 1; done", v)
	v.must(g, "Unstage")
	g.run(`while [ -n "$(ls /sys/block/drbd%d/holders)" ]; do sleep 1; done`, v.minor(g)) // device-mapper lets go in the background
	v.do(g, "Demote")
}

// promote makes the disconnected secondary the primary, and mounts the volume there.
func (v *volume) promote() {
	g := v.primary.Load().peer
	g.t.Helper()
	v.do(g, "Flush")
	v.do(g, "Promote")
	v.must(g, "Stage")
	v.primary.Store(g)
}

// compareCopies checks the file system of a volume that is not mounted, and that both images are equal.
func (v *volume) compareCopies(g *guest) {
	g.t.Helper()
	g.run("e2fsck -fn %s", v.image())
	const sum = "dd if=%s bs=1M iflag=direct status=none | md5sum"
	if a, b := g.run(sum, v.image()), g.peer.run(sum, v.image()); a != b {
		g.t.Errorf("the copies of %v differ: %s on %v, %s on %v", v, a, g, b, g.peer)
	}
}

// fsyncRounds is the number of fsyncs that the agent measures for each file.
const fsyncRounds = 41

// measureFsync compares the volume with a plain volume, which it returns. The volume sends no flushes, so each fsync must flush both
// disks by way of the synchronous images.
func (v *volume) measureFsync() *volume {
	g := v.primary.Load()
	plain := describeVolume(g, 9, 16<<20)
	plain.must(g, "Stage")
	medians := new([]time.Duration)
	if err := g.call("Fsync", []string{plain.dir() + "/block", v.dir() + "/block"}, medians); err != nil {
		g.t.Fatal(err)
	}
	without, with := (*medians)[0], (*medians)[1]
	g.t.Logf("median fsync: %v on a plain volume, %v with DRBD (%.1f times)", without, with, float64(with)/float64(without))

	before := map[*guest]int{g: g.flushes(), g.peer: g.peer.flushes()}
	if err := g.call("Fsync", []string{v.dir() + "/block"}, new([]time.Duration)); err != nil {
		g.t.Fatal(err)
	}
	for each, flushes := range before {
		if n := each.flushes() - flushes; n < fsyncRounds {
			g.t.Errorf("%d fsyncs have flushed the disk of %v only %d times", fsyncRounds, each, n)
		}
	}
	return plain
}
