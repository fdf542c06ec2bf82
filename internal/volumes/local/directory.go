package local

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/writable"
)

// ErrNoDirectory means that the directory of the volumes has been in use, and is missing now.
var ErrNoDirectory = errors.New("the disk of the volumes is missing")

// record is the content of Options.Record.
type record struct {
	Dir string `json:"dir"`
	// Mount is the mount point of the file system that contains Dir, or "" if the record is on that file system too.
	Mount string `json:"mount"`
}

// Ready returns ErrNoDirectory while the directory of the volumes is missing, usually because its disk is not mounted.
// The driver then neither creates a new directory nor claims that a volume has no data. It continues as soon as the
// directory is back.
func (d *Driver) Ready() error { return d.ready(false) }

// ready implements Ready. If restore is set, it accepts a blank disk in the place of the former disk.
func (d *Driver) ready(restore bool) error {
	d.place.Lock()
	defer d.place.Unlock()
	live := filepath.Join(d.o.Dir, liveDir)
	if d.recorded.Dir == d.o.Dir {
		entries, err := os.ReadDir(live)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		// The mount point may cover an empty directory from the time before the disk.
		mounted := d.recorded.Mount == "" || isMount(d.recorded.Mount)
		if present := len(entries) > 0 || mounted && (err == nil || restore); !present {
			d.prepared = false
			return fmt.Errorf("%w: mount the disk that has %s (volume-dir), and noded continues by itself; if the disk is lost for good, "+
				"mount a new disk in its place and run `mkdir -p %s`, or set another volume-dir", ErrNoDirectory, d.o.Dir, live)
		}
		d.prepared = d.prepared && err == nil
		if d.prepared && d.recorded == d.current() {
			return nil
		}
	} else if d.prepared {
		return nil
	}
	if err := d.prepare(); err != nil {
		return fmt.Errorf("prepare the directory of local volumes: %w", err)
	}
	return nil
}

// prepare creates the driver's directories, and records their place.
func (d *Driver) prepare() error {
	for _, dir := range []string{liveDir, newDir, trashDir} {
		if err := os.MkdirAll(beneath.Join(d.o.Dir, dir), 0o700); err != nil {
			return err
		}
	}
	if !d.tidied {
		if err := d.tidy(); err != nil {
			return err
		}
	}
	if now := d.current(); d.o.Record != "" && now != d.recorded {
		b, err := json.Marshal(now)
		if err != nil {
			return err
		}
		switch err := errors.Join(atomicfile.Sync(d.o.Dir), atomicfile.Write(d.o.Record, b, 0o600)); {
		case err == nil:
			d.recorded = now
		case !writable.Full(err) || d.recorded.Dir != d.o.Dir: // otherwise the next call tries again
			return err
		}
	}
	d.prepared = true
	return nil
}

// current returns the record that describes the directory now.
func (d *Driver) current() record {
	r := record{d.o.Dir, mountOf(d.o.Dir)}
	if r.Mount == "/" || r.Mount == mountOf(filepath.Dir(d.o.Record)) {
		r.Mount = ""
	}
	return r
}

// tidy undoes what a killed noded has left.
func (d *Driver) tidy() error {
	left, err := d.list(newDir)
	for _, v := range left {
		err = errors.Join(err, d.abort(v.Handle))
	}
	err = errors.Join(err, d.thaw(), d.tidyDevices(), d.tidySnapshots())
	d.tidied = err == nil
	return err
}

// readRecord returns the zero record if the file does not exist. A damaged record counts as a record of the present Dir, so
// that a missing disk is still noticed. Its Mount is "/", which current never returns, so that prepare replaces the file.
func readRecord(o Options) (r record) {
	b, err := os.ReadFile(o.Record)
	if errors.Is(err, fs.ErrNotExist) || err == nil && json.Unmarshal(b, &r) == nil {
		return r
	}
	return record{Dir: o.Dir, Mount: "/"}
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
