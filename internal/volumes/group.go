package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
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
	err = walkBelow(ctx, root, ".", set)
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

// walkBelow calls visit for everything below a directory. Unlike fs.WalkDir, it never holds all entries of a directory.
func walkBelow(ctx context.Context, root *os.Root, path string, visit func(path string) error) error {
	dir, err := root.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0) // a named pipe in its place would block
	if err != nil {
		return ignoreNotExist(err)
	}
	defer dir.Close()
	for {
		entries, err := dir.ReadDir(16)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return ignoreNotExist(err)
		}
		for _, e := range entries {
			child := filepath.Join(path, e.Name())
			if len(child) >= syscall.PathMax { // the walk holds the path of each level, so a deep tree would exhaust the memory
				return fmt.Errorf("the path that begins with %.100q: %w; shorten it in a pod without fsGroup", child, syscall.ENAMETOOLONG)
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			err := visit(child)
			if err == nil && e.IsDir() {
				err = walkBelow(ctx, root, child, visit)
			}
			if err != nil {
				return err
			}
		}
	}
}
