package drbdtest

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// Lab is a new volume on the machines 0 and 1, and the faults that [Contract] needs.
type Lab interface {
	Device(i int) drbd.Device
	Address(i int) netip.AddrPort
	// Write starts a process that writes to the device. It returns when the write has gone as far as it can on its own machine.
	Write(i int) (succeeded func() bool)
	// Kill sends SIGKILL to that process.
	Kill(i int)
	// Has reports whether the machine's disk has the last write that has succeeded.
	Has(i int) bool
	// Mount creates and mounts a file system on the device.
	Mount(i int)
	// Sync starts sync(2).
	Sync(i int) (ended func() bool)
	// SetCut drops all packets between the machines, or ends that.
	SetCut(cut bool)
	// FailDisk makes the device lose its disk, which works again for the next Attach.
	FailDisk(i int)
	// Reboot cuts the power, and returns after the boot.
	Reboot(i int)
	// DisconnectGracefully and FailWithoutData do what package drbd avoids: see [Cluster].
	DisconnectGracefully(i int)
	FailWithoutData(i int)
	// Log returns the kernel's messages.
	Log(i int) string
	// Wait gives something time to happen that must not happen.
	Wait()
	// Eventually fails the test unless check comes to succeed.
	Eventually(t *testing.T, check func() error)
}

// Pair drives a Lab, and fails the test on errors.
type Pair struct {
	Lab
	t *testing.T
}

// The states of a volume that is in sync, and of a primary that has lost its peer.
var (
	primary   = drbd.State{Promoted: true, Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.UpToDate}
	secondary = drbd.State{Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.UpToDate}
	suspended = drbd.State{Promoted: true, Suspended: true, Link: drbd.Connecting, Disk: drbd.UpToDate}
)

// InSync returns a volume that is in sync under the secret "first", with machine 0 as its primary.
func InSync(t *testing.T, lab Lab) Pair {
	t.Helper()
	p := Pair{lab, t}
	for i := range 2 {
		p.Must(p.Device(i).Format(t.Context(), i == 0))
		p.Must(p.Device(i).Attach(t.Context()))
	}
	p.expect(0, drbd.State{Disk: drbd.Consistent})
	p.expect(1, drbd.State{Disk: drbd.Inconsistent})
	p.Must(p.Device(0).Promote(t.Context()))
	p.expect(0, drbd.State{Promoted: true, Disk: drbd.UpToDate})
	p.rejoin(0, "first")
	return p
}

// Must fails the test on an error.
func (p Pair) Must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// Connect connects machine i to the other machine.
func (p Pair) Connect(i int, secret string, discard bool) {
	p.t.Helper()
	p.Must(p.Device(i).Connect(p.t.Context(), drbd.Peer{Local: p.Address(i), Remote: p.Address(1 - i), Secret: secret, Discard: discard}))
}

// rejoin connects both machines anew, and waits for the end of the resync from machine i.
func (p Pair) rejoin(i int, secret string) {
	p.t.Helper()
	p.disconnect(0)
	p.disconnect(1)
	p.Connect(i, secret, false)
	p.Connect(1-i, secret, true)
	p.expect(i, primary)
	p.expect(1-i, secondary)
}

func (p Pair) disconnect(i int) {
	p.t.Helper()
	p.Must(p.Device(i).Disconnect(p.t.Context()))
}

// reattach leaves DRBD in the same state as a reboot of a secondary does.
func (p Pair) reattach(i int) {
	p.t.Helper()
	p.Must(p.Device(i).Detach(p.t.Context()))
	p.expect(i, drbd.State{})
	p.Must(p.Device(i).Attach(p.t.Context()))
}

func (p Pair) state(i int) drbd.State {
	p.t.Helper()
	s, err := p.Device(i).State(p.t.Context())
	p.Must(err)
	return s
}

func (p Pair) expect(i int, want drbd.State) {
	p.t.Helper()
	p.Eventually(p.t, func() error {
		if got := p.state(i); got != want {
			return fmt.Errorf("machine %d is %+v, want %+v", i, got, want)
		}
		return nil
	})
}

// Await waits for something to happen.
func (p Pair) Await(what string, happened func() bool) {
	p.t.Helper()
	p.Eventually(p.t, func() error {
		if !happened() {
			return errors.New("missing: " + what)
		}
		return nil
	})
}

func (p Pair) never(what string, happened func() bool) {
	p.t.Helper()
	p.Wait()
	if happened() {
		p.t.Fatal("unexpected: " + what)
	}
}

// Written writes, and waits for the success.
func (p Pair) Written(i int) {
	p.t.Helper()
	p.Await("the write succeeds", p.Write(i))
}

func (p Pair) expectReplicas(first, second bool) {
	p.t.Helper()
	if got, want := [2]bool{p.Has(0), p.Has(1)}, [2]bool{first, second}; got != want {
		p.t.Fatalf("the copies that have the last write are %v, want %v", got, want)
	}
}
