package drbdtest

import (
	"testing"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// e2e/replicas runs the same tests against the kernel.
func TestContract(t *testing.T) {
	Contract(t, func(*testing.T) Lab { return &Fake{} })
}

func TestTrap6(t *testing.T) {
	p := InSync(t, &Fake{})
	p.Written(0)
	p.Reboot(1)
	p.expectReplicas(true, false)

	p = InSync(t, &Fake{})
	p.Written(0)
	p.Must(p.Device(1).Flush(t.Context()))
	p.Reboot(1)
	p.expectReplicas(true, true)
}

func TestTrap9(t *testing.T) {
	fake := &Fake{}
	p := InSync(t, fake)
	p.disconnect(1)
	p.Must(p.Device(0).Resume(t.Context()))
	p.Written(0)
	p.Must(fake.cluster.Connect(1, 0, "first", true))
	fake.cluster.Advance(0) // the bitmaps are being exchanged
	p.FailDisk(0)
	p.expect(1, drbd.State{Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.Diskless})
	p.expectReplicas(true, false)
}
