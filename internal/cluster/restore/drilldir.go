package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// drillDir is the directory, below the data directory, for trial restores. A lock
// on the directory allows one drill at a time. The kernel releases the lock when the
// process ends, so an unlocked directory holds the remains of a killed drill.
type drillDir struct {
	dir  string
	lock *os.File
}

// errDrilling means that another drill is running.
var errDrilling = errors.New("another restore drill is running on this data directory; try again when it has finished")

// openDrillDir creates and locks the directory, and removes the remains of a
// killed drill.
func openDrillDir(dataDir string) (*drillDir, error) {
	r := &drillDir{dir: filepath.Join(dataDir, "drill")}
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return nil, fmt.Errorf("drill directory: %w", err)
	}
	var err error
	if r.lock, err = os.Open(r.dir); err != nil {
		return nil, fmt.Errorf("drill directory: %w", err)
	}
	if err = r.claim(); err == nil {
		err = r.clear()
	}
	if err != nil {
		return nil, errors.Join(err, r.lock.Close())
	}
	return r, nil
}

// claim locks the directory. It fails if another drill holds or is removing the directory.
func (r *drillDir) claim() error {
	if err := unix.Flock(int(r.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return errDrilling
	} else if err != nil {
		return fmt.Errorf("lock the drill directory %s: %w", r.dir, err)
	}
	held, err := r.lock.Stat()
	if err != nil {
		return fmt.Errorf("drill directory: %w", err)
	}
	if there, err := os.Stat(r.dir); err != nil || !os.SameFile(held, there) {
		return errDrilling // a drill that just ended removed the directory
	}
	return nil
}

func (r *drillDir) clear() error {
	entries, err := os.ReadDir(r.dir)
	if err != nil {
		return fmt.Errorf("drill directory: %w", err)
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(r.dir, e.Name())); err != nil {
			return fmt.Errorf("remove the files of an earlier drill: %w", err)
		}
	}
	return nil
}

// remove removes the directory and its contents, and releases the lock.
func (r *drillDir) remove() error {
	return errors.Join(os.RemoveAll(r.dir), r.lock.Close())
}

// ClearDrills removes the files of a killed drill. It leaves the files of a
// running drill alone.
func ClearDrills(dataDir string) error {
	if _, err := os.Stat(filepath.Join(dataDir, "drill")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	r, err := openDrillDir(dataDir)
	if errors.Is(err, errDrilling) {
		return nil
	} else if err != nil {
		return err
	}
	return r.remove()
}
