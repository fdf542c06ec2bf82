package vm

import (
	"path/filepath"
	"strings"
	"testing"
)

// bootWith boots a machine that has further files in /root. write creates them in a directory.
func bootWith(t *testing.T, sys system, write func(dir string) error) *machine {
	t.Helper()
	return newLAN(t).boot(withFiles(t, sys, write), 1)[0]
}

// withFiles returns a system whose payload has the files that write creates in a directory.
func withFiles(t *testing.T, sys system, write func(dir string) error) system {
	t.Helper()
	dir := t.TempDir()
	sys.payload = filepath.Join(t.TempDir(), "payload.img")
	if err := write(dir); err != nil {
		t.Fatal(err)
	}
	if err := makeDisk(t.Context(), sys.payload, dir); err != nil {
		t.Fatal(err)
	}
	return sys
}

// TestDriverWithDeviceMapper runs the tests of the driver of local volumes on a kernel that has device-mapper, beside udev.
func TestDriverWithDeviceMapper(t *testing.T) {
	m := bootWith(t, stock, func(dir string) error {
		return command(t.Context(), "env", "CGO_ENABLED=0", "go", "test", "-c", "-o", filepath.Join(dir, "local.test"),
			"../../internal/volumes/local")
	})
	const tests = `^Test(Mapped.*|Volume|Data|Damage|DamagedVolumeWaitsForItsLastMount|Refusals|SnapshotWithoutPods|RevertKeepsSize)$`
	out := m.runWithin(3*patience, "./local.test -test.v -test.run '"+tests+"'")
	t.Log(out)
	if strings.Contains(out, "--- SKIP") || !strings.Contains(out, "--- PASS: TestMapped") {
		t.Error("the tests of device-mapper have not run")
	}
	m.is("No devices found", "dmsetup ls")
}
