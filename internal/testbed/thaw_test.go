package testbed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
)

const volumeImage = "/var/lib/wherry/noded/persistent/volumes/claim"

// freezeVolume mounts a new volume at /run/volume of a host and freezes it. It returns a function that fails while the volume
// has a loop device.
func freezeVolume(t *testing.T, bed *Testbed, host string) (detached func() error) {
	t.Helper()
	device := must(t, bed, host, "sh", "-ec", `mkdir -p "${0%/*}" /run/volume; rm -f $0; mkfs.ext4 -q $0 8M >&2
		mount -o loop $0 /run/volume; fsfreeze --freeze /run/volume; findmnt -no SOURCE /run/volume`, volumeImage)
	// Another test may get the device next. The sequence number changes when a file is attached or detached.
	sequence := filepath.Join("/sys/block", filepath.Base(device), "diskseq")
	attached, err := os.ReadFile(sequence)
	if err != nil {
		t.Fatal(err)
	}
	return func() error {
		if now, _ := os.ReadFile(sequence); string(now) == string(attached) {
			return fmt.Errorf("the volume of %s is still attached to %s", host, device)
		}
		return nil
	}
}

// A frozen file system outlived its host. It blocked the next noded, and then Down.
func TestPowerOffThawsVolumes(t *testing.T) {
	const (
		blockedWriter = `setsid touch /run/volume/x >/dev/null 2>&1 &
			until grep -q '(touch) D' /proc/$!/stat; do sleep 0.01; done`
		// Like noded, which freezes through a mount that is in no namespace.
		unmounted = "umount /run/volume"
		freezer   = "setsid sh -c 'while :; do fsfreeze -u /run/volume; fsfreeze -f /run/volume; done' >/dev/null 2>&1 &"
	)
	for _, c := range []struct {
		name       string
		disk       int64
		fileSystem string
		script     string
	}{
		{name: "idle"},
		{name: "blocked writer", script: blockedWriter},
		{name: "unmounted", script: unmounted},
		{name: "concurrent freezes", script: freezer},
		{name: "idle on a disk", disk: 32 << 20},
		{name: "blocked writer on a disk", disk: 32 << 20, script: blockedWriter},
		{name: "frozen XFS disk", disk: minXFSDisk, fileSystem: xfs, script: "fsfreeze --freeze /var"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bed := newBedWithDisk(t, 0, 1, c.disk, c.fileSystem)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			detached := freezeVolume(t, bed, "n1")
			must(t, bed, "n1", "sh", "-c", c.script)
			if err := bed.PowerOff(ctx, "n1"); err != nil {
				t.Fatal(err)
			}
			testkit.Eventually(t, offTimeout, detached)

			if err := bed.PowerOn(ctx, "n1"); err != nil {
				t.Fatal(err)
			}
			detached = freezeVolume(t, bed, "n1")
			must(t, bed, "n1", "sh", "-c", c.script)
			if err := bed.Down(ctx); err != nil {
				t.Fatal(err)
			}
			testkit.Eventually(t, offTimeout, detached)
		})
	}
}

func TestPowerOffLeavesOtherHostsFrozen(t *testing.T) {
	bed := newBed(t, 0, 2)
	detached := freezeVolume(t, bed, "n1")
	freezeVolume(t, bed, "n2")
	if err := bed.PowerOff(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, offTimeout, detached)
	if _, err := bed.Exec(t.Context(), "n2", "fsfreeze", "--unfreeze", "/run/volume"); err != nil {
		t.Errorf("the power-off of n1 has thawed the volume of n2: %v", err)
	}
}
