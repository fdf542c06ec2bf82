package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/wherry-project/wherry/internal/base/mounts"
)

// Permissions that the volume's group gets in addition to a file's existing permissions.
const (
	groupFile = 0o660
	groupDir  = 0o770 | fs.ModeSetgid // new files inherit the group
)

// SetGroup applies an fsGroup to a mounted volume: the group gets ownership of all files, with read and write
// permission. Unless always is set, nothing is changed if the volume's root already belongs to the group.
func SetGroup(ctx context.Context, dir string, group int64, always bool) error {
	tree, err := mounts.OpenRestricted(dir)
	if err != nil {
		return err
	}
	defer tree.Close()
	root, err := os.OpenRoot(mounts.PathOf(tree)) // symbolic links that pods create cannot escape the volume
	if err != nil {
		return err
	}
	defer root.Close()
	if top, err := root.Stat("."); err != nil {
		return err
	} else if !always && has(top, group) {
		return nil
	}
	// Change the root last, so that the next call resumes an interrupted walk.
	set := func(path string) error {
		st, err := root.Lstat(path)
		if err == nil && !has(st, group) {
			err = give(root, path, st, group)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // removed meanwhile
		}
		return err
	}
	err = fs.WalkDir(directories{root}, ".", func(path string, _ fs.DirEntry, err error) error {
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, fs.ErrNotExist), path == ".":
			return nil
		case err != nil:
			return err
		case len(path) >= syscall.PathMax: // the walk holds the path of each level, so a deep tree would exhaust the memory
			return fmt.Errorf("the path that begins with %.100q: %w; shorten it in a pod without fsGroup", path, syscall.ENAMETOOLONG)
		}
		return set(path)
	})
	if err == nil {
		err = set(".")
	}
	if err != nil {
		return fmt.Errorf("apply fsGroup %d: %w", group, err)
	}
	return nil
}

// needed returns the permissions that a file must have for its group.
func needed(st fs.FileInfo) fs.FileMode {
	switch {
	case st.IsDir():
		return groupDir
	case st.Mode()&fs.ModeSymlink != 0:
		return 0
	}
	return groupFile
}

func has(st fs.FileInfo, group int64) bool {
	sys, ok := st.Sys().(*syscall.Stat_t)
	return ok && int64(sys.Gid) == group && st.Mode()&needed(st) == needed(st)
}

func give(root *os.Root, path string, st fs.FileInfo, group int64) error {
	if err := root.Lchown(path, -1, int(group)); err != nil {
		return err
	}
	if needed(st) == 0 {
		return nil
	}
	const bits = fs.ModePerm | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
	return root.Chmod(path, st.Mode()&bits|needed(st))
}

// directories is an fs.FS that opens only directories. Opening a named pipe that has replaced a directory would block.
type directories struct{ root *os.Root }

// Open implements fs.FS.
func (d directories) Open(name string) (fs.File, error) {
	return d.root.OpenFile(name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
}
