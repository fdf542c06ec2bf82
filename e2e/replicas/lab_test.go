package replicas

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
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

// lab is a drbdtest.Lab on two guests, whose agents run package drbd.
type lab struct {
	t       *testing.T
	guests  [2]*guest
	devices [2]*remoteDevice
	minor   int
	// lastWrite is the content of the last write that has succeeded.
	lastWrite string
}

var _ drbdtest.Lab = (*lab)(nil)

// newLab creates the images of a small volume. The guests may be shared by tests that run one after the other.
func newLab(t *testing.T, guests [2]*guest, minor int) *lab {
	l := &lab{t: t, guests: guests, minor: minor}
	for i, g := range guests {
		outer := g.t
		g.t = t
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("%v:\n%s", g, g.run("cat /proc/drbd; dmesg | tail -n 60"))
			}
			l.SetCut(false)
			l.Kill(i)
			// Nothing stays suspended or tries to connect. The commands fail if the test has not left a device in that state.
			g.run("drbdsetup disconnect %v %v --force || true; drbdsetup resume-io %d || true", l.Address(i), l.Address(1-i), minor)
			g.t = outer
		})
		l.devices[i] = &remoteDevice{g, deviceCall{
			Minor:    minor,
			Data:     fmt.Sprint("/dev/loop", 2*minor),
			Metadata: fmt.Sprint("/dev/loop", 2*minor+1),
		}}
		l.attachImages(i)
	}
	return l
}

func (l *lab) attachImages(i int) {
	name := fmt.Sprint("v", l.minor)
	l.guests[i].run("%s", image(name+".img", 2, 2*l.minor)+image(name+".meta", 1, 2*l.minor+1)+"mkdir /sys/fs/cgroup/"+name)
}

func (l *lab) Device(i int) drbd.Device { return l.devices[i] }

func (l *lab) Address(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(l.guests[i].address()), uint16(7800+l.minor))
}

// start runs a command in the background, in the cgroup of the volume's users.
func (l *lab) start(i int, command string) (succeeded func() bool) {
	g, mark := l.guests[i], "/run/"+rand.Text()
	g.run("echo $$ >/sys/fs/cgroup/v%d/cgroup.procs; : >%[2]s; (%s && echo done >%[2]s) >/dev/console 2>&1 &", l.minor, mark, command)
	return func() bool { return g.must("Read", mark) != "" }
}

func (l *lab) Write(i int) func() bool { return l.write(i, "") }

// write writes the last block of the device, past the page cache.
func (l *lab) write(i int, conversions string) func() bool {
	content := rand.Text()
	succeeded := l.start(i, fmt.Sprintf("echo %s | dd of=/dev/drbd%d bs=4k seek=511 oflag=direct conv=sync%s status=none",
		content, l.minor, conversions))
	eventually(l.t, func() error {
		if succeeded() || l.contains(i, content) {
			return nil
		}
		if state, err := l.devices[i].State(l.t.Context()); err != nil || !state.Suspended {
			return fmt.Errorf("the write has not reached the disk of a device that is %+v: %v", state, err)
		}
		return nil
	})
	return func() bool {
		done := succeeded()
		if done {
			l.lastWrite = content
		}
		return done
	}
}

func (l *lab) contains(i int, content string) bool {
	return strings.Contains(l.guests[i].run("dd if=/dev/loop%d bs=4k skip=511 iflag=direct status=none", 2*l.minor), content)
}

func (l *lab) Has(i int) bool { return l.contains(i, l.lastWrite) }

func (l *lab) Kill(i int) { l.guests[i].run("echo 1 >/sys/fs/cgroup/v%d/cgroup.kill", l.minor) }

func (l *lab) Mount(i int) {
	l.guests[i].run("%s /dev/drbd%d; mkdir /run/v%[2]d; mount -t ext4 /dev/drbd%[2]d /run/v%[2]d", mkfs, l.minor)
}

func (l *lab) Sync(i int) func() bool { return l.start(i, "sync") }

func (l *lab) SetCut(cut bool) { l.guests[0].hub.setCut(cut) }

// FailDisk takes the path in the kernel that an I/O error takes, without waiting for the next access.
func (l *lab) FailDisk(i int) { l.guests[i].run("drbdsetup detach %d --force", l.minor) }

func (l *lab) Reboot(i int) {
	g := l.guests[i]
	g.cutPower()
	g.powerOn()
	g.up()
	l.attachImages(i)
}

func (l *lab) DisconnectGracefully(i int) {
	l.guests[i].run("drbdsetup disconnect %v %v", l.Address(i), l.Address(1-i))
}

func (l *lab) FailWithoutData(i int) {
	l.guests[i].run("drbdsetup resource-options v%d --on-no-data-accessible=io-error", l.minor)
}

func (l *lab) Log(i int) string { return l.guests[i].run("dmesg | grep 'drbd%d:'", l.minor) }

// Wait may be too short on a busy machine. A test then misses a fault, but does not fail.
func (l *lab) Wait() { time.Sleep(5 * time.Second) }

func (l *lab) Eventually(t *testing.T, check func() error) {
	t.Helper()
	eventually(t, check)
}

// deviceCall is the agent's DeviceCall.
type deviceCall struct {
	Method         string
	Handle         string
	Minor          int
	Data, Metadata string
	Complete       bool
	Peer           drbd.Peer
}

// remoteDevice is a drbd.Device in a guest.
type remoteDevice struct {
	guest *guest
	call  deviceCall
}

func (d remoteDevice) do(method string) error {
	d.call.Method = method
	return d.guest.call("Device", d.call, new(drbd.State))
}

func (d remoteDevice) Attach(context.Context) error     { return d.do("Attach") }
func (d remoteDevice) Detach(context.Context) error     { return d.do("Detach") }
func (d remoteDevice) Disconnect(context.Context) error { return d.do("Disconnect") }
func (d remoteDevice) Promote(context.Context) error    { return d.do("Promote") }
func (d remoteDevice) Demote(context.Context) error     { return d.do("Demote") }
func (d remoteDevice) Resume(context.Context) error     { return d.do("Resume") }
func (d remoteDevice) Resize(context.Context) error     { return d.do("Resize") }
func (d remoteDevice) Flush(context.Context) error      { return d.do("Flush") }

func (d remoteDevice) Format(_ context.Context, complete bool) error {
	d.call.Complete = complete
	return d.do("Format")
}

func (d remoteDevice) Connect(_ context.Context, peer drbd.Peer) error {
	d.call.Peer = peer
	return d.do("Connect")
}

func (d remoteDevice) State(context.Context) (drbd.State, error) {
	d.call.Method = "State"
	state := new(drbd.State)
	if err := d.guest.call("Device", d.call, state); err != nil {
		return drbd.State{}, err
	}
	return *state, nil
}

func (d remoteDevice) Watch(ctx context.Context, changed func()) error {
	for seen := int64(0); ctx.Err() == nil; time.Sleep(time.Second) {
		count := new(int64)
		if err := d.guest.call("Changes", d.call, count); err != nil {
			return err
		}
		if *count != seen {
			seen = *count
			changed()
		}
	}
	return nil
}
