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

	"github.com/wherry-project/wherry/internal/base/filecopy"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// extract unpacks a volume's archive into a new or empty directory. The files are a pod's, and may give
// privileges to whoever reaches them. So the directory stays closed to other users until all files have been
// examined. tar works in a subdirectory, because the archive sets the owner and mode of its own root.
//
// A container that mounts the directory or a parent can swap either directory for a link, so each is opened only once.
func (c *volumeCommands) extract(ctx context.Context, dir string, archive io.Reader) error {
	root, err := createRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	top, err := root.Open(".")
	if err != nil {
		return err
	}
	defer top.Close()
	if err := closeToOthers(top); err != nil {
		return err
	}
	staging := "incomplete-" + rand.Text() // no archive has that name
	if err := root.Mkdir(staging, 0o700); err != nil {
		return err
	}
	var attributes bytes.Buffer // an archive with those of the volume's root directory
	risky, err := stage(ctx, root, staging, archive, &attributes)
	if err == nil {
		err = moveUp(root, staging)
	}
	if err != nil {
		return fmt.Errorf("%s is incomplete: %w", dir, err)
	}
	if risky != "" {
		fmt.Fprintf(c.ErrOut, "Warning: only you may enter %s, because %q may be a device, or a program with "+
			"setuid, setgid or capabilities\n", dir, risky)
		return nil
	}
	return runTarIn(ctx, top, &attributes, nil, "--extract")
}

// createRoot creates a directory if it is missing, and opens it. It follows no link that takes the new directory's place.
func createRoot(dir string) (*os.Root, error) {
	if target, err := filepath.EvalSymlinks(dir); err == nil {
		dir = target
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	named, namedErr := os.Lstat(filepath.Clean(dir))
	opened, openedErr := root.Stat(".")
	entries, listErr := fs.ReadDir(root.FS(), ".")
	if err := errors.Join(namedErr, openedErr, listErr); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	if !os.SameFile(named, opened) || len(entries) > 0 {
		return nil, errors.Join(fmt.Errorf("%s has changed meanwhile: choose another name", dir), root.Close())
	}
	return root, nil
}

// closeToOthers makes sure that only this user can enter a directory.
func closeToOthers(dir *os.File) error {
	if runtime.GOOS == "windows" { // it has neither such owners nor such privileges
		return nil
	}
	if err := dir.Chown(os.Geteuid(), -1); err != nil {
		return err
	}
	return dir.Chmod(0o700)
}

// stage extracts an archive into a subdirectory, and returns the result of findPrivileged. If that is "", it also archives the
// subdirectory's own attributes.
func stage(ctx context.Context, root *os.Root, staging string, archive io.Reader, attributes io.Writer) (risky string, _ error) {
	dir, err := root.Open(staging)
	if err != nil {
		return "", err
	}
	defer dir.Close()
	if err := untar(ctx, archive, dir); err != nil {
		return "", err
	}
	if risky := findPrivileged(filecopy.PathOfDirectory(dir)); risky != "" {
		return risky, nil
	}
	return "", runTarIn(ctx, dir, nil, attributes, "--create", "--no-recursion", ".")
}

// runTarIn runs an operation of GNU tar in an open directory.
func runTarIn(ctx context.Context, dir *os.File, in io.Reader, out io.Writer, operation string, more ...string) error {
	if runtime.GOOS != "linux" { // no node runs on this system
		return runTar(ctx, in, out, volumedata.TarArgs(operation, dir.Name(), more...))
	}
	return runTar(ctx, in, out, volumedata.TarArgs(operation, "/proc/self/fd/3", more...), dir)
}

// findPrivileged returns the path below dir of a file that gives privileges or cannot be examined, or "".
func findPrivileged(dir string) (found string) {
	_ = filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error { // the function handles errors
		if err == nil && !givesPrivileges(name, info) {
			return nil
		}
		below, _ := filepath.Rel(dir, name) // name begins with dir
		found = "./" + below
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

// moveUp moves the files of a subdirectory into root, and removes the subdirectory.
func moveUp(root *os.Root, staging string) error {
	if err := root.Chmod(staging, 0o700); err != nil {
		return err
	}
	entries, err := fs.ReadDir(root.FS(), staging)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := moveEntry(root, filepath.Join(staging, e.Name()), e.Name()); err != nil {
			return err
		}
	}
	return root.Remove(staging)
}

func moveEntry(root *os.Root, from, to string) error {
	refusal := root.Rename(from, to)
	if !errors.Is(refusal, fs.ErrPermission) {
		return refusal
	}
	// Only root can move a read-only directory.
	info, err := root.Lstat(from)
	if err != nil || !info.IsDir() {
		return refusal
	}
	return errors.Join(root.Chmod(from, info.Mode()|0o200), root.Rename(from, to), root.Chmod(to, info.Mode()))
}
