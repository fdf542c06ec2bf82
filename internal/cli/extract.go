package cli

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// extract unpacks a volume's archive into a new or empty directory. The files are a pod's, and may give
// privileges to whoever reaches them. So the directory stays closed to other users until all files have been
// examined. tar works in a subdirectory, because the archive sets the owner and mode of its own root.
func (c *volumeCommands) extract(ctx context.Context, dir string, archive io.Reader) error {
	if err := createClosed(dir); err != nil {
		return err
	}
	staging := filepath.Join(dir, "incomplete-"+rand.Text()) // no archive has that name
	if err := os.Mkdir(staging, 0o700); err != nil {
		return err
	}
	if err := untar(ctx, archive, staging); err != nil {
		return fmt.Errorf("%s is incomplete: %w", dir, err)
	}
	risky := findPrivileged(staging)
	var root bytes.Buffer // an archive with the attributes of the volume's root directory
	if risky == "" {
		if err := runTar(ctx, nil, &root, volumedata.TarArgs("--create", staging, "--no-recursion", ".")); err != nil {
			return fmt.Errorf("%s is incomplete: %w", dir, err)
		}
	}
	if err := moveUp(staging, dir); err != nil {
		return fmt.Errorf("%s is incomplete: %w", dir, err)
	}
	if risky != "" {
		fmt.Fprintf(c.ErrOut, "Warning: only you may enter %s, because %q may be a device, or a program with "+
			"setuid, setgid or capabilities\n", dir, risky)
		return nil
	}
	return runTar(ctx, &root, nil, volumedata.TarArgs("--extract", dir))
}

// createClosed makes sure that a directory exists, and that only this user can enter it.
func createClosed(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if runtime.GOOS == "windows" { // it has neither such owners nor such privileges
		return nil
	}
	if err := os.Chown(dir, os.Geteuid(), -1); err != nil {
		return err
	}
	return os.Chmod(dir, 0o700)
}

// findPrivileged returns the path below dir of a file that gives privileges or cannot be examined, or "".
func findPrivileged(dir string) (found string) {
	_ = filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error { // the function handles errors
		if err == nil && !givesPrivileges(name, info) {
			return nil
		}
		found = "." + name[len(dir):]
		return fs.SkipAll
	})
	return found
}

// givesPrivileges reports whether a file is a device, is setuid or setgid, or may have capabilities.
func givesPrivileges(name string, info fs.FileInfo) bool {
	const privileged = fs.ModeDevice | fs.ModeSetuid | fs.ModeSetgid
	if info.IsDir() { // setgid only passes the group on
		return false
	}
	return info.Mode()&privileged != 0 || mayHaveCapabilities(name)
}

// moveUp moves the files of a subdirectory into its parent, and removes the subdirectory.
func moveUp(staging, dir string) error {
	if err := os.Chmod(staging, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(staging)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := moveEntry(e, staging, dir); err != nil {
			return err
		}
	}
	return os.Remove(staging)
}

func moveEntry(e fs.DirEntry, fromDir, toDir string) error {
	from := filepath.Join(fromDir, e.Name())
	to := filepath.Join(toDir, e.Name())
	err := os.Rename(from, to)
	if !e.IsDir() || !errors.Is(err, fs.ErrPermission) {
		return err
	}
	// Only root can move a read-only directory.
	info, err := e.Info()
	if err != nil {
		return err
	}
	return errors.Join(os.Chmod(from, info.Mode()|0o200), os.Rename(from, to), os.Chmod(to, info.Mode()))
}
