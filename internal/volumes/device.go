package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// LoopGuard keeps loop devices attached, whatever pods do with them. Every program that can open a loop device can detach it, and
// the next volume then gets its number. The methods do nothing for other files, and may be called repeatedly.
type LoopGuard interface {
	Add(path string) error
	Remove(path string) error
}

// loopGuards keeps a guard on each loop device while a pod has the device as a block volume.
type loopGuards struct {
	// loops is Options.Loops.
	loops   LoopGuard
	records *recordDir
	locks   *lockTable
}

// lock waits until no other call changes the guard of the loop device at path, and returns the device's name.
// For other files, it returns "" without waiting.
// The lock must be held from the admission of a device until its record shows the use, and during a release.
func (g *loopGuards) lock(ctx context.Context, path string) (name string, unlock func(), err error) {
	name, err = LoopName(path)
	if name == "" {
		return "", func() {}, ignoreNotExist(err)
	}
	unlock, err = g.locks.lock(ctx, "/dev/"+name) // no volume has a slash in its name
	return name, unlock, err
}

// admit makes the device that a driver has published at path safe for a pod, or returns why it cannot.
func (g *loopGuards) admit(path string) error {
	if st, err := os.Stat(path); err != nil {
		return err
	} else if st.Mode().Type() != os.ModeDevice {
		return fmt.Errorf("%s is not a block device, which volumeMode Block needs", path)
	}
	if g.loops != nil {
		return g.loops.Add(path)
	}
	name, err := LoopName(path)
	if name != "" {
		return errors.New("the volume is a loop device, through which a pod could reach other volumes")
	}
	return err
}

// release reverts admit for the block device at path, unless another pod still has that device.
func (g *loopGuards) release(ctx context.Context, r *record, path string) error {
	if !r.Volume.Block || g.loops == nil {
		return nil
	}
	name, unlock, err := g.lock(ctx, path)
	if err != nil || name == "" {
		return err
	}
	defer unlock()
	all, err := g.records.list()
	if err != nil || all.unreadable != nil { // a guard that stays does no harm
		return err
	}
	for _, other := range all.readable {
		for _, u := range other.Uses {
			if !other.Volume.Block || !u.Done {
				continue
			}
			if theirs, _ := LoopName(u.Target); theirs == name { // a device that is gone needs no guard
				return nil
			}
		}
	}
	return g.loops.Remove(path)
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// LoopName returns the kernel's name, such as loop3 or loop3p1, if path is a loop device or a partition of a loop device.
// Otherwise it returns "".
func LoopName(path string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
		return "", err
	}
	name, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev)))
	if err != nil {
		return "", fmt.Errorf("find the volume's block device: %w", err)
	}
	if !strings.Contains(name, "/block/loop") {
		return "", nil
	}
	return filepath.Base(name), nil
}
