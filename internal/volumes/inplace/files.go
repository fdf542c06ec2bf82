package inplace

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
)

// maxDepth limits the open directories of a walk. restic cannot reach deeper files either.
const maxDepth = 2048

func openAt(parent int, name string) (*os.File, error) {
	how := &unix.OpenHow{Flags: unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(parent, name, how)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

func openIn(parent *os.File, name string) (*os.File, error) { return openAt(int(parent.Fd()), name) }

// openPath opens a directory by its absolute path.
func openPath(path string) (*os.File, error) {
	dir, err := openAt(unix.AT_FDCWD, path)
	switch {
	case errors.Is(err, unix.ELOOP):
		return nil, fmt.Errorf("%s leads through a symbolic link, which is not followed: mount the path that `realpath` prints", path)
	case errors.Is(err, unix.ENOTDIR):
		return nil, fmt.Errorf("%s is not a directory: mount the directory that has the file", path)
	default:
		return dir, err
	}
}

// openNearest opens a directory or its nearest existing parent, and returns the names that lead from there to the path.
func openNearest(path string) (dir *os.File, missing []string, err error) {
	for ; ; path = filepath.Dir(path) {
		dir, err = openPath(path)
		if !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
			return dir, missing, err
		}
		missing = slices.Insert(missing, 0, filepath.Base(path))
	}
}

// openOrCreate is openPath, and creates missing directories with the owner of their parent.
func openOrCreate(path string) (*os.File, error) {
	dir, missing, err := openNearest(path)
	for _, name := range missing {
		if err != nil {
			break
		}
		parent := dir
		dir, err = createLikeParent(parent, name)
		parent.Close()
	}
	return dir, err
}

func createLikeParent(parent *os.File, name string) (*os.File, error) {
	var owner unix.Stat_t
	if err := unix.Fstat(int(parent.Fd()), &owner); err != nil {
		return nil, err
	}
	if err := unix.Mkdirat(int(parent.Fd()), name, 0o755); err != nil {
		return nil, &os.PathError{Op: "mkdir", Path: name, Err: err}
	}
	dir, err := openIn(parent, name)
	if err != nil || hasEntries(dir) { // the parent's owner has put another directory in its place
		return dir, err
	}
	if err := dir.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// withoutMounts opens a directory again, through a mount of its own that lacks the mounts below it.
func withoutMounts(dir *os.File) (*os.File, error) {
	mount, err := unix.OpenTree(int(dir.Fd()), "", unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, &os.PathError{Op: "open_tree", Path: dir.Name(), Err: err}
	}
	defer unix.Close(mount)
	return mounts.OpenDetached(mount, dir.Name())
}

// hasEntries reports whether a directory that has just been opened may have any entry.
func hasEntries(dir *os.File) bool {
	_, err := dir.Readdirnames(1)
	return !errors.Is(err, io.EOF)
}

// has reports whether a directory has an entry.
func has(dir *os.File, name string) (bool, error) {
	var st unix.Stat_t
	err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if errors.Is(err, unix.ENOENT) {
		return false, nil
	}
	return err == nil, os.NewSyscallError("stat "+name, err)
}

// entry is a name in an open directory.
type entry struct {
	dir  *os.File
	name string
}

// moveTo renames a directory durably. The kernel lets it replace nothing but an empty directory.
func (e entry) moveTo(to entry) error {
	if err := unix.Renameat(int(e.dir.Fd()), e.name, int(to.dir.Fd()), to.name); err != nil {
		return &os.LinkError{Op: "rename", Old: e.name, New: to.name, Err: err}
	}
	return errors.Join(to.dir.Sync(), e.dir.Sync())
}

func syncFileSystem(dir *os.File) error {
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}

// walk visits everything below a directory. It follows no link, and skips what vanishes meanwhile.
func walk(ctx context.Context, at entry, depth int, visit func(entry, *unix.Stat_t) error) error {
	if depth == maxDepth {
		return fmt.Errorf("directories are nested more than %d deep", maxDepth)
	}
	dir, err := openIn(at.dir, at.name)
	if err != nil {
		return err
	}
	defer dir.Close()
	for ctx.Err() == nil {
		names, err := dir.Readdirnames(256)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, name := range names {
			if err := walkEntry(ctx, entry{dir, name}, depth, visit); err != nil && !hasVanished(err) {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

func walkEntry(ctx context.Context, e entry, depth int, visit func(entry, *unix.Stat_t) error) error {
	var st unix.Stat_t
	if err := unix.Fstatat(int(e.dir.Fd()), e.name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &os.PathError{Op: "stat", Path: e.name, Err: err}
	}
	if err := visit(e, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return err
	}
	return walk(ctx, e, depth+1, visit)
}

func hasVanished(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR)
}

// summary describes the files below a directory. Fingerprint changes with any of them.
type summary struct {
	Bytes       int64  `json:"bytes"`
	Fingerprint uint64 `json:"fingerprint"`
}

func survey(ctx context.Context, dir *os.File) (summary, error) {
	var s summary
	err := walk(ctx, entry{dir, "."}, 0, func(e entry, st *unix.Stat_t) error {
		hash := fnv.New64a()
		fmt.Fprintln(hash, e.name, st.Size, st.Ctim.Nano())
		s.Fingerprint += hash.Sum64()
		s.Bytes += st.Blocks * 512
		return nil
	})
	return s, err
}

// dropPrivileges removes a device, and the set-ID bits and capabilities of a file.
func dropPrivileges(e entry, st *unix.Stat_t) error {
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFBLK, unix.S_IFCHR:
		return unix.Unlinkat(int(e.dir.Fd()), e.name, 0)
	case unix.S_IFREG: // the kernel does it for every chown
		return unix.Fchownat(int(e.dir.Fd()), e.name, -1, -1, unix.AT_SYMLINK_NOFOLLOW)
	default:
		return nil
	}
}
