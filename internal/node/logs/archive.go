package logs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// An archive is a directory with hard links to the log files of a container's ended runs, numbered in their order. It outlives the pod.
const (
	// archiveLink is a symbolic link to the archive, beside the logs of a container's runs.
	archiveLink = "earlier"
	// maxArchiveSize exceeds the size of one run's log, so the last run is always complete.
	maxArchiveSize  = (shim.DefaultLogFiles + 1) * shim.DefaultLogSize
	maxArchiveFiles = 256
)

// Archive adds the last run in a container's log directory to an archive, from which it then removes the oldest files. Afterwards,
// Options.Since reaches back into the archive. The run must have ended. Archive can be repeated.
func Archive(dir, archive string) error {
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.MkdirAll(archive, 0o700)); err != nil {
		return err
	}
	if err := os.Symlink(archive, filepath.Join(dir, archiveLink)); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	retained, err := archived(archive)
	if err != nil {
		return err
	}
	run, err := lastRun(dir)
	if err != nil {
		return err
	}
	number := 0
	if len(retained) > 0 {
		number, err = strconv.Atoi(retained[len(retained)-1].Name())
		if err != nil {
			return err
		}
	}
	for _, name := range run {
		info, err := os.Stat(name)
		if err != nil {
			return err
		}
		if info.Size() == 0 || indexOfFile(retained, info) >= 0 {
			continue
		}
		number++
		if err := os.Link(name, beneath.Join(archive, fmt.Sprintf("%010d", number))); err != nil {
			return err
		}
	}
	return prune(archive)
}

// lastRun returns the files of the run with the highest number, the oldest first.
func lastRun(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	last := -1
	for _, e := range entries {
		if n, err := strconv.Atoi(strings.TrimSuffix(e.Name(), ".log")); err == nil {
			last = max(last, n)
		}
	}
	if err != nil || last < 0 {
		return nil, err
	}
	return list(beneath.Join(dir, fmt.Sprintf("%d.log", last)))
}

// archived returns the files of an archive, the oldest first. A missing archive has none.
func archived(archive string) ([]fs.FileInfo, error) {
	entries, err := os.ReadDir(archive)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // otherwise it has just been pruned
			files = append(files, info)
		}
	}
	return files, nil
}

func indexOfFile(files []fs.FileInfo, file fs.FileInfo) int {
	return slices.IndexFunc(files, func(other fs.FileInfo) bool { return os.SameFile(file, other) })
}

func prune(archive string) error {
	files, failed := archived(archive)
	var size int64
	for i, f := range slices.Backward(files) {
		size += f.Size()
		if size > maxArchiveSize || len(files)-i > maxArchiveFiles {
			failed = errors.Join(failed, os.Remove(beneath.Join(archive, f.Name())))
		}
	}
	return failed
}

// openEarlier opens the archived files that precede the first file of a run, the oldest first.
func openEarlier(first *os.File) ([]*os.File, error) {
	archive := filepath.Join(filepath.Dir(first.Name()), archiveLink)
	retained, err := archived(archive)
	if err != nil {
		return nil, err
	}
	own, err := first.Stat()
	if err != nil {
		return nil, err
	}
	if i := indexOfFile(retained, own); i >= 0 {
		retained = retained[:i]
	}
	var files []*os.File
	for _, info := range retained {
		switch f, err := os.Open(beneath.Join(archive, info.Name())); {
		case err == nil:
			files = append(files, f)
		case !errors.Is(err, fs.ErrNotExist):
			closeAll(files)
			return nil, err
		}
	}
	return files, nil
}
