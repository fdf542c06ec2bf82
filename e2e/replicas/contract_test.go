package replicas

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
)

// TestContract holds package drbd and the kernel to the behaviour of the fake, on which the search of the protocol relies.
func TestContract(t *testing.T) {
	for _, kernel := range kernels {
		t.Run(kernel, func(t *testing.T) {
			guests := bootPair(t, system{kernel, "ext4"})
			minor := 0
			next := func(t *testing.T) *lab {
				minor++
				return newLab(t, guests, minor)
			}
			drbdtest.Contract(t, func(t *testing.T) drbdtest.Lab { return next(t) })
			t.Run("trap 9: an aborted resync makes a stale copy UpToDate", func(t *testing.T) { abortedResync(t, next(t)) })
			t.Run("trap 11: a former peer gets too little", func(t *testing.T) { formerPeer(t, next(t)) })
			t.Run("trap 10: a flush that meets a suspension never ends", func(t *testing.T) { lostFlush(t, next(t)) })
			t.Run("trap 6: fsync does not wait for the peer's flush", func(t *testing.T) { unflushedPeer(t, next(t)) })
		})
	}
}

// slowDisk puts a device below DRBD on guest i, and returns a function that delays its flushes from then on.
func slowDisk(l *lab, i int) func(time.Duration) {
	g, d, name := l.guests[i], l.devices[i], fmt.Sprint("slow", l.minor)
	table := fmt.Sprintf("0 4096 delay %[1]s 0 0 %[1]s 0 0 %[1]s 0", d.call.Data)
	d.call.Data = "/dev/" + g.run(`modprobe dm-delay; dmsetup create --noudevsync %[1]s --table '%s 0'
		dmsetup info -c --noheadings -o blkdevname %[1]s`, name, table)
	return func(delay time.Duration) {
		g.run(`echo 0 >/proc/sys/kernel/hung_task_timeout_secs
			dmsetup reload %[1]s --table '%s %d'; dmsetup resume --noudevsync --nolockfs %[1]s`, name, table, delay.Milliseconds())
	}
}

// unflushedPeer gives the secondary a disk whose flushes take an hour.
func unflushedPeer(t *testing.T, l *lab) {
	delayFlushes := slowDisk(l, 1)
	p := drbdtest.InSync(t, l)
	delayFlushes(time.Hour)
	p.Await("fsync succeeds", l.write(0, ",fsync"))

	flushed := l.start(1, "sync "+l.devices[1].call.Data)
	l.Wait()
	if flushed() {
		t.Error("the disk does not delay its flushes")
	}
	l.Reboot(1) // ends the flushes
}

// lostFlush suspends the primary while its disk works on a flush. The flush is not in the transfer log (drbd_send_and_submit),
// so nothing completes it after the suspension. If this test fails, the kernel is repaired.
func lostFlush(t *testing.T, l *lab) {
	delayFlushes := slowDisk(l, 0)
	p := drbdtest.InSync(t, l)
	g := l.guests[0]
	requests := func(pattern string) func() bool {
		want := regexp.MustCompile(fmt.Sprintf(`(?m)^ *%d: .*\n.* %s `, l.minor, pattern))
		return func() bool { return want.MatchString(g.must("Read", "/proc/drbd")) }
	}
	flush := fmt.Sprint("sync /dev/drbd", l.minor)
	delayFlushes(2 * time.Minute)
	flushed := l.start(0, flush)
	p.Await("the disk has the flush", requests("lo:1 pe:0 ua:0 ap:1"))
	p.Must(l.Device(0).Disconnect(t.Context()))
	p.Await("the disk completes the flush", requests("lo:0"))
	p.Must(l.Device(0).Resume(t.Context()))

	delayFlushes(0)
	p.Written(0)
	p.Await("a later flush ends", l.start(0, flush))
	l.Wait()
	if flushed() || !requests("lo:0 pe:0 ua:0 ap:1")() {
		t.Error("the flush has ended")
	}
	l.Reboot(0) // by now, even resume-io would hang
}

// abortedResync holds a resync back in the helper that DRBD runs before the first block, and fails the primary's disk.
func abortedResync(t *testing.T, l *lab) {
	p := drbdtest.InSync(t, l)
	p.Must(l.Device(1).Disconnect(t.Context()))
	p.Must(l.Device(0).Disconnect(t.Context()))
	p.Must(l.Device(0).Resume(t.Context()))
	p.Written(0)
	const parameter = "/sys/module/drbd/parameters/usermode_helper"
	l.SetCut(true)
	p.Connect(0, "second", false)
	p.Connect(1, "second", true)
	l.guests[0].run(`printf '#!/bin/sh\n[ $1 = before-resync-source ] || exit 0\necho >/run/held\n%%s\n' \
			'while [ -s /run/held ]; do /bin/sleep 1; done' >/run/helper
		chmod +x /run/helper; : >/run/held; printf /run/helper >%s`, parameter)
	if _, err := l.Device(0).State(t.Context()); err == nil {
		t.Error("package drbd accepts another helper")
	}
	l.SetCut(false)
	p.Await("the helper runs", func() bool { return l.guests[0].must("Read", "/run/held") != "" })
	l.guests[0].run("printf /bin/true >%s", parameter)
	l.FailDisk(0)
	l.guests[0].run(": >/run/held")
	p.Await("the stale copy is UpToDate", func() bool {
		state, err := l.Device(1).State(t.Context())
		p.Must(err)
		return state.Disk == drbd.UpToDate && state.PeerDisk == drbd.Diskless
	})
	if l.Has(1) {
		t.Error("the secondary has the write that it missed")
	}
}

// formerPeer replaces the secondary's copy by a third copy, and brings the former copy back in the middle of the resync.
func formerPeer(t *testing.T, l *lab) {
	ctx := t.Context()
	p := drbdtest.InSync(t, l)
	primary := l.guests[0]
	secondary := l.guests[1]
	former := l.devices[1].call
	p.Must(l.Device(1).Detach(ctx))
	p.Must(l.Device(0).Disconnect(ctx))
	p.Must(l.Device(0).Resume(ctx))
	primary.run("yes missed | dd of=/dev/drbd%d bs=1M count=2 iflag=fullblock oflag=direct status=none", l.minor)
	equal := func() bool {
		const sum = "dd if=%s bs=1M iflag=direct status=none | md5sum"
		return primary.run(sum, l.devices[0].call.Data) == secondary.run(sum, l.devices[1].call.Data)
	}

	secondary.run("%s", image("third.img", 2, 200)+image("third.meta", 1, 201))
	l.devices[1].call.Data = "/dev/loop200"
	l.devices[1].call.Metadata = "/dev/loop201"
	p.Must(l.Device(1).Format(ctx, false))
	p.Must(l.Device(1).Attach(ctx))
	secondary.run("drbdsetup disk-options %d --c-plan-ahead=0 --resync-rate=40k", l.minor) // the lowest rate: 2048 KiB take 51 s
	p.Connect(0, "second", false)
	p.Connect(1, "second", true)
	primary.run(`until grep -A1 '^ *%d: cs:SyncSource' /proc/drbd | grep -qE 'oos:1?[0-9]{3}$'; do sleep 1; done
		drbdsetup disconnect %v %v --force`, l.minor, l.Address(0), l.Address(1))
	p.Must(l.Device(1).Detach(ctx))

	l.devices[1].call = former
	resync := func(secret string) {
		p.Must(l.Device(1).Attach(ctx))
		p.Connect(0, secret, false)
		p.Connect(1, secret, true)
		p.Await("the former copy is UpToDate", func() bool {
			state, err := l.Device(1).State(ctx)
			p.Must(err)
			return state == drbd.State{Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.UpToDate}
		})
	}
	resync("third")
	if equal() {
		t.Errorf("with its former metadata, the copy has all writes that it missed:\n%s", l.Log(0))
	}

	p.Must(l.Device(1).Detach(ctx))
	p.Must(l.Device(0).Disconnect(ctx))
	p.Must(l.Device(0).Resume(ctx))
	p.Must(l.Device(1).Format(ctx, false))
	resync("fourth")
	if !equal() {
		t.Error("with new metadata, the copy still lacks writes")
	}
}
