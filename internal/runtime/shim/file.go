package shim

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// The files of a container's directory.
const (
	recordFile = "container.json"
	exitFile   = "exit.json"
)

// WriteRecord writes a started container's Record to its directory. It does not sync the file,
// which is needed after a restart of noded but not after a reboot.
func WriteRecord(dir string, r Record) error {
	r.Format = Format
	return WriteFile(filepath.Join(dir, recordFile), r, false)
}

// maxEndedRecord is the size above which TrimRecord rewrites a record.
const maxEndedRecord = 64 << 10

// TrimRecord removes large variables and arguments from the Record of a container that has ended. Only execs need them, and a pod's
// init containers could leave 2 MiB each on the disk, outside the pod's limits.
func TrimRecord(dir string) error {
	info, err := os.Stat(filepath.Join(dir, recordFile))
	if os.IsNotExist(err) { // the start has failed
		return nil
	}
	if err != nil || info.Size() <= maxEndedRecord {
		return err
	}
	r, err := ReadRecord(dir)
	if err != nil {
		return err
	}
	var config map[string]json.RawMessage
	if err := json.Unmarshal(r.Create.Launch.Config, &config); err != nil {
		return err
	}
	delete(config, "env")
	delete(config, "args")
	if r.Create.Launch.Config, err = json.Marshal(config); err != nil {
		return err
	}
	return WriteRecord(dir, r)
}

// ReadRecord returns the Record in a container's directory; fs.ErrNotExist
// if the container never started.
func ReadRecord(dir string) (Record, error) {
	var r Record
	if err := ReadFile(filepath.Join(dir, recordFile), &r); err != nil {
		return Record{}, err
	}
	return r, checkFormat(filepath.Join(dir, recordFile), r.Format)
}

// WriteExit atomically writes how a container ended. The file is on disk when WriteExit returns.
func WriteExit(dir string, e Exit) error {
	e.Format = Format
	return WriteFile(filepath.Join(dir, exitFile), e, true)
}

// ReadExit returns how a container ended, or fs.ErrNotExist if that is not known.
func ReadExit(dir string) (Exit, error) {
	var e Exit
	if err := ReadFile(filepath.Join(dir, exitFile), &e); err != nil {
		return Exit{}, err
	}
	return e, checkFormat(filepath.Join(dir, exitFile), e.Format)
}

// WriteFile atomically writes v as JSON. With sync, the file is on disk when WriteFile returns.
func WriteFile(path string, v any, sync bool) (err error) {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	tmp := path + ".new"
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			os.Remove(tmp)
		}
	}()
	if _, err = f.Write(b); err == nil && sync {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return err
	}
	if err = os.Rename(tmp, path); err != nil || !sync {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// ReadFile reads a file written by WriteFile.
func ReadFile(path string, v any) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}
