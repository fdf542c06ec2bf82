package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// A copy is written to stagingDir/partialDir in the directory that it fills. Once it is on disk, a rename to completeDir
// commits it, and its entries move up. So the volume itself says how to continue, also after a move or a restore.
const (
	stagingDir  = ".wherry-copy"
	partialDir  = "partial"
	completeDir = "complete"
	// filledAttribute marks a directory that has had entries.
	filledAttribute = "user.wherry.filled"
)

// Tree calls visit for each file of a tree that does not change, depth first and a directory before its entries. name is
// the path within the tree, and file the path on the node. The root is the directory "."; a missing tree has no files.
type Tree func(visit func(name, file string) error) error

// Fill is a request to copy files into a directory of a volume.
type Fill struct {
	// Volume is a path that Apply has returned, and SubPath is empty or a relative path below it.
	Volume, SubPath string
	// From may be nil: Fill then only waits for other copies, and ends an interrupted copy.
	From Tree
	// FSGroup, if set, is applied to the copied files.
	FSGroup *int64
}

// Fill copies a tree into a directory that is empty and has never been seen otherwise, and returns the number of files
// that it has copied. It never replaces a file. After it has succeeded, the directory has all of a copy or nothing of it,
// even if an earlier call was killed. Containers may change the volume meanwhile; Fill never leaves the volume.
func (s *Store) Fill(ctx context.Context, f Fill) (int, error) {
	if err := checkSubPath(cmp.Or(f.SubPath, ".")); err != nil {
		return 0, err
	}
	unlock, err := s.locks.lockFiles(ctx, f.Volume)
	if err != nil {
		return 0, err
	}
	defer unlock()
	if f.SubPath != "" { // an interrupted copy may bring the subPath
		if _, err := fillDirectory(ctx, Fill{Volume: f.Volume}); err != nil {
			return 0, err
		}
	}
	return fillDirectory(ctx, f)
}

func fillDirectory(ctx context.Context, f Fill) (int, error) {
	handle, _, err := openOrMake(f.Volume, cmp.Or(f.SubPath, "."))
	if err != nil {
		return 0, err
	}
	defer handle.Close()
	if st, err := handle.Stat(); err != nil || !st.IsDir() {
		return 0, err
	}
	dir, err := mounts.OpenRestricted(mounts.PathOf(handle))
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	if err := endCopy(dir); err != nil {
		return 0, err
	}
	if used, err := isUsed(dir); err != nil || f.From == nil {
		return 0, err
	} else if used {
		markFilled(dir)
		return 0, nil
	}
	size, err := measureTree(ctx, f.From)
	switch {
	case err != nil || size.root == nil:
		return 0, err
	case size.files == 0:
		return 0, setAttributes(dir, size.root, f.FSGroup)
	}
	if err := size.fitsInto(dir); err != nil {
		return 0, err
	}
	committed, err := stageCopy(ctx, dir, f)
	if err := errors.Join(err, endCopy(dir)); err != nil || !committed {
		return 0, err
	}
	return size.files, nil
}

// isUsed reports whether a directory has entries that may be data, or has had them.
func isUsed(dir *os.File) (bool, error) {
	if _, err := unix.Fgetxattr(int(dir.Fd()), filledAttribute, nil); err == nil {
		return true, nil
	}
	list, err := openDirectory(dir, ".")
	if err != nil {
		return false, err
	}
	defer list.Close()
	for {
		names, err := list.Readdirnames(1)
		switch {
		case errors.Is(err, io.EOF):
			return false, nil
		case err != nil:
			return false, err
		case names[0] != stagingDir && names[0] != "lost+found":
			return true, nil
		}
	}
}

// markFilled keeps later copies out of a directory. On a file system that is full or has no extended attributes, only its
// entries do so.
func markFilled(dir *os.File) {
	_ = unix.Fsetxattr(int(dir.Fd()), filledAttribute, []byte("true"), unix.XATTR_CREATE)
}

// stageCopy writes a copy, and commits it unless a running container has written to the directory meanwhile.
func stageCopy(ctx context.Context, dir *os.File, f Fill) (committed bool, err error) {
	staging, err := makeDirectory(dir, stagingDir)
	if err != nil {
		return false, err
	}
	defer staging.Close()
	if err := copyTree(ctx, staging, partialDir, f.From, f.FSGroup); err != nil {
		return false, err
	}
	if err := unix.Syncfs(int(staging.Fd())); err != nil {
		return false, fmt.Errorf("sync the copy: %w", err)
	}
	if used, err := isUsed(dir); err != nil || used {
		return false, err
	}
	if err := moveEntry(staging, partialDir, staging, completeDir); err != nil {
		return false, err
	}
	return true, nil
}

// endCopy moves the entries of a committed copy into place, and removes the staging directory if there is one.
func endCopy(dir *os.File) error {
	var st unix.Stat_t
	switch err := unix.Fstatat(int(dir.Fd()), stagingDir, &st, unix.AT_SYMLINK_NOFOLLOW); {
	case errors.Is(err, unix.ENOENT):
		return nil
	case err != nil:
		return &os.PathError{Op: "stat", Path: stagingDir, Err: err}
	case st.Mode&unix.S_IFMT != unix.S_IFDIR || st.Uid != 0:
		return fmt.Errorf("the volume has an entry %s that the node has not made: rename it in a pod that copies no files", stagingDir)
	}
	if err := moveIntoPlace(dir); err != nil {
		return err
	}
	if err := filetree.Remove(beneath.Join(mounts.PathOf(dir), stagingDir)); err != nil {
		return err
	}
	return dir.Sync()
}

// moveIntoPlace gives a directory the entries, owner and mode of its committed copy, if it has one.
func moveIntoPlace(dir *os.File) error {
	staging, err := openDirectory(dir, stagingDir)
	if err != nil {
		return err
	}
	defer staging.Close()
	complete, err := openDirectory(staging, completeDir)
	if errors.Is(err, unix.ENOENT) {
		return nil
	} else if err != nil {
		return err
	}
	defer complete.Close()
	if err := staging.Sync(); err != nil { // the commit must be on disk before an entry moves
		return err
	}
	if err := moveEntries(complete, dir); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(complete.Fd()), &st); err != nil {
		return &os.PathError{Op: "stat", Path: completeDir, Err: err}
	}
	if err := setAttributes(dir, &st, nil); err != nil {
		return err
	}
	markFilled(dir)
	return dir.Sync()
}

// moveEntries moves the entries of a directory whose names are free in another directory.
func moveEntries(from, to *os.File) error {
	for seen := 0; seen < maxFillFiles; { // a running container could add entries for ever
		names, err := from.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		seen += len(names)
		for _, name := range names {
			if err := moveEntry(from, name, to, name); err != nil && !errors.Is(err, unix.EEXIST) {
				return err
			}
		}
	}
	return fmt.Errorf("%s has more than %d entries", stagingDir, maxFillFiles)
}

func moveEntry(from *os.File, oldName string, to *os.File, newName string) error {
	if err := unix.Renameat2(int(from.Fd()), oldName, int(to.Fd()), newName, unix.RENAME_NOREPLACE); err != nil {
		return &os.LinkError{Op: "rename", Old: oldName, New: newName, Err: err}
	}
	return nil
}

// openDirectory opens an entry of a directory. It follows no link.
func openDirectory(parent *os.File, name string) (*os.File, error) {
	return openEntry(parent, name, unix.O_RDONLY|unix.O_DIRECTORY)
}

func openEntry(parent *os.File, name string, flags int) (*os.File, error) {
	fd, err := unix.Openat(int(parent.Fd()), name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// makeDirectory creates and opens a directory that only root may enter.
func makeDirectory(parent *os.File, name string) (*os.File, error) {
	if err := unix.Mkdirat(int(parent.Fd()), name, 0o700); err != nil {
		return nil, &os.PathError{Op: "mkdir", Path: name, Err: err}
	}
	return openDirectory(parent, name)
}
