package local

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// minorFile, beside a replica's metadata, has the minor of the replica's DRBD device.
const minorFile = "minor"

// devicesDir, in Options.RunDir, has a file with the minor of each replica that may be attached. So a device can be found, and taken
// down, after the volumes' disk has failed.
const devicesDir = "drbd-minors"

func readMinor(file string) (int, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	minor, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil || minor < 0 || minor >= drbd.Minors {
		return 0, fmt.Errorf("%s is damaged: write a number below %d into it that no other volume of the node has", file, drbd.Minors)
	}
	return minor, nil
}

// chooseMinor stores a free minor in the directory of a replica. The search begins at a hash of the handle, so a replica whose data
// are replaced nearly always keeps its port.
func (d *drbdDevices) chooseMinor(dir string) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	taken, err := d.notedDevices()
	if err != nil {
		return 0, err
	}
	for _, kind := range []string{liveDir, newDir} {
		entries, err := os.ReadDir(beneath.Join(d.files.root, kind))
		if err != nil {
			return 0, err
		}
		for _, e := range entries {
			other := d.files.dir(kind, e.Name())
			if minor, err := readMinor(filepath.Join(other, minorFile)); err == nil && other != dir {
				taken[minor] = e.Name()
			}
		}
	}
	first := int(crc32.ChecksumIEEE([]byte(filepath.Base(dir))) % drbd.Minors)
	for i := range drbd.Minors {
		if minor := (first + i) % drbd.Minors; taken[minor] == "" && d.o.DRBD.Available(minor) {
			return minor, atomicfile.Write(filepath.Join(dir, minorFile), []byte(strconv.Itoa(minor)), 0o600)
		}
	}
	return 0, fmt.Errorf("the node has no free port from %d to %d for another copy: use another node",
		drbd.FirstPort, drbd.FirstPort+drbd.Minors-1)
}

func (d *drbdDevices) deviceNote(handle string) string {
	return beneath.Join(d.files.run, devicesDir, handle)
}

// noteDevice records that a replica is about to be attached. It refuses a minor that another replica uses, as after a person has copied
// a volume's directory from another node.
func (d *drbdDevices) noteDevice(handle string, minor int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	noted, err := d.notedDevices()
	if err != nil {
		return err
	}
	if other := noted[minor]; other != "" && other != handle {
		return fmt.Errorf("volume %s has the same number: write another number below %d into %s",
			other, drbd.Minors, filepath.Join(d.files.dir(liveDir, handle), minorFile))
	}
	if err := os.MkdirAll(filepath.Join(d.files.run, devicesDir), 0o700); err != nil {
		return err
	}
	return atomicfile.Options{NoSync: true, TempDir: d.files.run}.Write(d.deviceNote(handle), []byte(strconv.Itoa(minor)), 0o600)
}

// notedMinor returns the minor of a replica that may be attached, and reports whether there is such a replica.
func (d *drbdDevices) notedMinor(handle string) (minor int, noted bool, err error) {
	if !isName(handle) {
		return 0, false, nil
	}
	minor, err = readMinor(d.deviceNote(handle))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, false, nil
	}
	if err == nil && d.o.DRBD == nil {
		err = errNoDRBD
	}
	return minor, err == nil, err
}

// notedDevices returns the handles of the replicas that may be attached, by minor.
func (d *drbdDevices) notedDevices() (map[int]string, error) {
	entries, err := os.ReadDir(filepath.Join(d.files.run, devicesDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	handles := map[int]string{}
	for _, e := range entries {
		if minor, noted, err := d.notedMinor(e.Name()); err != nil {
			return nil, err
		} else if noted {
			handles[minor] = e.Name()
		}
	}
	return handles, nil
}

// forgetDevice removes the note about a replica's device. It fails with ErrAttached while the device exists.
func (d *drbdDevices) forgetDevice(handle string) error {
	minor, noted, err := d.notedMinor(handle)
	if !noted {
		return err
	}
	if d.o.DRBD.Path(minor) != "" {
		return ErrAttached
	}
	return os.Remove(d.deviceNote(handle))
}
