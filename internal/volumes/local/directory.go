package local

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/fstab"
	"github.com/wherry-project/wherry/internal/base/writable"
)

// ErrNoDirectory means that the directory of the volumes has been in use and is missing now, or that its disk is not mounted.
var ErrNoDirectory = errors.New("the disk of the volumes is missing")

// record is the content of Options.Record.
type record struct {
	Dir string `json:"dir"`
	// Mount is the mount point of the file system that contains Dir, or "" if the record is on that file system too.
	Mount string `json:"mount"`
}

// directory knows whether the disk of the volumes is there, and prepares the disk when it appears.
type directory struct {
	o     *Options
	files *volumeDir

	// tidy undoes what a killed noded has left. It is called with mu held, until it succeeds.
	tidy func() error

	mu       sync.Mutex
	recorded record
	// prepared means that the driver's directories exist.
	prepared, tidied bool
}

// ready implements Driver.Ready.
func (d *directory) ready() error { return d.ensure(false) }

// ensure is like ready. If restore is set, it accepts a blank disk in the place of the former disk.
func (d *directory) ensure(restore bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	live := filepath.Join(d.files.root, liveDir)
	if d.recorded.Dir == d.files.root {
		entries, err := os.ReadDir(live)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		exists := err == nil
		// Volumes prove that the disk is there. An empty directory does so only while the disk is mounted: the mount point may cover
		// such a directory from the time before the disk.
		mounted := d.recorded.Mount == "" || isMount(d.recorded.Mount)
		mayBeEmpty := exists || restore
		emptyDisk := mounted && mayBeEmpty
		if len(entries) == 0 && !emptyDisk {
			d.prepared = false
			return fmt.Errorf("%w: mount the disk that has %s (volume-dir), and noded continues by itself; if the disk is lost for good, "+
				"mount a new disk in its place and run `mkdir -p %s`, or set another volume-dir", ErrNoDirectory, d.files.root, live)
		}
		d.prepared = d.prepared && exists
		if d.prepared && d.recorded == d.current() {
			return nil
		}
	} else if d.prepared {
		return nil
	} else if err := fstab.Check(d.files.root); err != nil { // the disk would cover the first volumes
		return fmt.Errorf("%w: %w", ErrNoDirectory, err)
	}
	if err := d.prepare(); err != nil {
		return fmt.Errorf("prepare the directory of local volumes: %w", err)
	}
	return nil
}

// prepare creates the driver's directories, and records their place.
func (d *directory) prepare() error {
	for _, dir := range []string{liveDir, newDir, trashDir} {
		if err := os.MkdirAll(beneath.Join(d.files.root, dir), 0o700); err != nil {
			return err
		}
	}
	if !d.tidied {
		if err := d.tidy(); err != nil {
			return err
		}
		d.tidied = true
	}
	if now := d.current(); d.o.Record != "" && now != d.recorded {
		b, err := json.Marshal(now)
		if err != nil {
			return err
		}
		switch err := errors.Join(atomicfile.Sync(d.files.root), atomicfile.Write(d.o.Record, b, 0o600)); {
		case err == nil:
			d.recorded = now
		case !writable.Full(err) || d.recorded.Dir != d.files.root: // otherwise the next call tries again
			return err
		}
	}
	d.prepared = true
	return nil
}

// current returns the record that describes the directory now.
func (d *directory) current() record {
	r := record{d.files.root, mountOf(d.files.root)}
	if r.Mount == "/" || r.Mount == mountOf(filepath.Dir(d.o.Record)) {
		r.Mount = ""
	}
	return r
}

// readRecord returns the zero record if the file does not exist. A damaged record counts as a record of the present Dir, so
// that a missing disk is still noticed. Its Mount is "/", which current never returns, so that prepare replaces the file.
func readRecord(o Options) (r record) {
	b, err := os.ReadFile(o.Record)
	if errors.Is(err, fs.ErrNotExist) {
		return record{}
	}
	if err != nil || json.Unmarshal(b, &r) != nil {
		return record{Dir: o.Dir, Mount: "/"}
	}
	return r
}

// mountOf returns the mount point of the file system that contains dir.
func mountOf(dir string) string {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	for dir != filepath.Dir(dir) && !isMount(dir) {
		dir = filepath.Dir(dir)
	}
	return dir
}
