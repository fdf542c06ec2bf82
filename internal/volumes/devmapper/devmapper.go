// Package devmapper creates devices of the kernel's device-mapper, by ioctl and without udev or dmsetup.
//
// A killed process leaves nothing to undo. The kernel removes a device after its last use, like a loop device with the flag
// autoclear, and no call returns with a device suspended.
package devmapper

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// SectorSize is the unit of sizes in the parameters of targets, in bytes.
const SectorSize = 512

// Table maps all of a device to one target.
type Table struct {
	// Size is the size of the device, in bytes.
	Size               int64
	Target, Parameters string
}

// Device is an open device.
type Device struct {
	// File is the block device. Closing the file closes the Device.
	File *os.File
	name string
}

// Loaded reports whether the kernel has loaded device-mapper. Unlike the other functions, it loads nothing.
func Loaded() bool {
	_, err := os.Stat("/sys/class/misc/device-mapper")
	_, controlErr := os.Stat(controlPath)
	return err == nil && controlErr == nil
}

// CheckTarget loads the module of a target, and returns an error if the kernel lacks the target.
func CheckTarget(target string) error {
	if _, err := (request{code: unix.DM_GET_TARGET_VERSION, name: target}).send(); err != nil {
		return fmt.Errorf("look up the device-mapper target %s: %w", target, err)
	}
	return nil
}

// Create creates a device. Its table takes effect with Activate. A process that is killed during Create may leave the device
// behind, for Remove.
func Create(name string, t Table) (*Device, error) {
	if _, err := (request{code: unix.DM_DEV_CREATE, name: name}).send(); err != nil {
		return nil, fmt.Errorf("create the device %s: %w", name, err)
	}
	if err := load(name, t); err != nil {
		return nil, errors.Join(err, Remove(name))
	}
	d, err := Open(name)
	if err != nil {
		return nil, errors.Join(err, Remove(name))
	}
	if err := Remove(name); err != nil { // deferred, since the device is open
		return nil, errors.Join(err, d.File.Close())
	}
	return d, nil
}

func load(name string, t Table) error {
	if _, err := (request{code: unix.DM_TABLE_LOAD, name: name, table: &t}).send(); err != nil {
		return fmt.Errorf("load the %s table of the device %s: %w", t.Target, name, err)
	}
	return nil
}

// Open opens a device. The error is fs.ErrNotExist if the device does not exist, or is being removed.
func Open(name string) (*Device, error) {
	d, err := open(name)
	if errors.Is(err, unix.ENXIO) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("open the device %s: %w", name, err)
	}
	return d, nil
}

func open(name string) (*Device, error) {
	status := request{code: unix.DM_DEV_STATUS, name: name}
	before, err := status.send()
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(fmt.Sprint("/dev/dm-", unix.Minor(before.Dev)), os.O_RDWR, 0) // the kernel creates this file itself
	if err != nil {
		return nil, err
	}
	// Another device may have got the number meanwhile. The number of an open device cannot change.
	var st unix.Stat_t
	after, err := status.send()
	if err = errors.Join(err, unix.Fstat(int(f.Fd()), &st)); err == nil && st.Rdev != after.Dev {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Device{File: f, name: name}, nil
}

// Remove removes a device, now or after its last use. It is no error if the device does not exist.
func Remove(name string) error {
	_, err := request{code: unix.DM_DEV_REMOVE, name: name, flags: unix.DM_DEFERRED_REMOVE}.send()
	if err != nil && !errors.Is(err, unix.ENXIO) {
		return fmt.Errorf("remove the device %s: %w", name, err)
	}
	return nil
}

// List returns the names of the machine's devices.
func List() ([]string, error) {
	a, err := request{code: unix.DM_LIST_DEVICES}.send()
	if err != nil {
		return nil, fmt.Errorf("list the devices of device-mapper: %w", err)
	}
	return decodeNames(a.data), nil
}

// Activate makes the table that was loaded last take effect. Requests to the device wait meanwhile. A file system on the
// device is not frozen, and may be frozen already.
func (d *Device) Activate() error {
	if _, err := (request{code: unix.DM_DEV_SUSPEND, name: d.name, flags: unix.DM_SKIP_LOCKFS_FLAG}).send(); err != nil {
		return fmt.Errorf("activate the device %s: %w", d.name, err)
	}
	return nil
}

// Replace gives a device another table, also while the device is in use.
func (d *Device) Replace(t Table) error {
	if err := load(d.name, t); err != nil {
		return err
	}
	return d.Activate()
}

// Status returns the active table, with the target's status in place of its parameters.
func (d *Device) Status() (Table, error) {
	a, err := request{code: unix.DM_TABLE_STATUS, name: d.name}.send()
	if err == nil && a.Target_count != 1 {
		err = fmt.Errorf("it has %d targets", a.Target_count)
	}
	if err != nil {
		return Table{}, fmt.Errorf("read the status of the device %s: %w", d.name, err)
	}
	return decodeTable(a.data)
}
