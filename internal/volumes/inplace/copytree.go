package inplace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// copyChunk is the number of bytes after which a copy notices that it was cancelled.
const copyChunk = 16 << 20

// treeCopy copies files with their owners, modes, times, extended attributes, hard links and holes. Others may change the source
// meanwhile, and the root of a container that mounts the parent directory may change the target too. So each file is reached from
// its open directory, without following a link.
type treeCopy struct {
	root *os.Root // the target
	// names has the first path of each file with hard links, by device and inode.
	names map[[2]uint64]string
}

// copyTree copies a directory into an empty directory.
func copyTree(ctx context.Context, from, to *os.File) error {
	root, err := os.OpenRoot(mounts.PathOf(to))
	if err != nil {
		return err
	}
	defer root.Close()
	c := treeCopy{root: root, names: map[[2]uint64]string{}}
	return c.add(ctx, entry{from, "."}, entry{to, "."}, ".")
}

// pin returns a reference to the entry's present file, which may be a link, and the file's state.
func (e entry) pin() (*os.File, *unix.Stat_t, error) {
	fd, err := unix.Openat(int(e.dir.Fd()), e.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, nil, &os.PathError{Op: "open", Path: e.name, Err: err}
	}
	f := os.NewFile(uintptr(fd), e.name)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, nil, errors.Join(os.NewSyscallError("fstat", err), f.Close())
	}
	return f, &st, nil
}

// add copies an entry. path leads to it from the top of the tree.
func (c treeCopy) add(ctx context.Context, source, target entry, path string) error {
	if len(path) >= unix.PathMax { // limits the open directories
		return fmt.Errorf("the path that begins with %.100q: %w", path, unix.ENAMETOOLONG)
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	from, st, err := source.pin()
	if err != nil {
		return ignoreMissing(err)
	}
	defer from.Close()
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFLNK:
		return copyLink(from, target, st)
	case unix.S_IFDIR:
		err = c.addDirectory(ctx, from, target, path)
	case unix.S_IFREG:
		inode := [2]uint64{st.Dev, st.Ino}
		if first := c.names[inode]; first != "" {
			return c.root.Link(first, path)
		}
		if st.Nlink > 1 {
			c.names[inode] = path
		}
		err = copyContent(ctx, mounts.PathOf(from), target, st.Size)
	default:
		err = unix.Mknodat(int(target.dir.Fd()), target.name, st.Mode, int(st.Rdev))
	}
	if err != nil {
		return err
	}
	return copyAttributes(from, target, st)
}

func (c treeCopy) addDirectory(ctx context.Context, from *os.File, target entry, path string) error {
	if path != "." {
		if err := unix.Mkdirat(int(target.dir.Fd()), target.name, 0o700); err != nil {
			return &os.PathError{Op: "mkdir", Path: path, Err: err}
		}
	}
	to, err := openIn(target.dir, target.name)
	if err != nil {
		return err
	}
	defer to.Close()
	dir, err := openIn(from, ".")
	if err != nil {
		return err
	}
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(256)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, name := range names {
			if err := c.add(ctx, entry{dir, name}, entry{to, name}, beneath.Path(path, name)); err != nil {
				return err
			}
		}
	}
}

func copyLink(link *os.File, to entry, st *unix.Stat_t) error {
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(link.Fd()), "", target)
	if err != nil {
		return os.NewSyscallError("readlink", err)
	}
	if err := unix.Symlinkat(string(target[:n]), int(to.dir.Fd()), to.name); err != nil {
		return &os.PathError{Op: "symlink", Path: to.name, Err: err}
	}
	return os.NewSyscallError("chown", unix.Fchownat(int(to.dir.Fd()), to.name, int(st.Uid), int(st.Gid), unix.AT_SYMLINK_NOFOLLOW))
}

// copyAttributes gives a new file the attributes of from, whose state is st.
func copyAttributes(from *os.File, target entry, st *unix.Stat_t) error {
	f, present, err := target.pin()
	if err != nil {
		return err
	}
	defer f.Close()
	if present.Mode&unix.S_IFMT != st.Mode&unix.S_IFMT {
		return fmt.Errorf("the copy of %q was replaced while it was written", target.name)
	}
	to := mounts.PathOf(f)
	// In this order: chown clears set-ID bits and capabilities.
	return errors.Join(os.Chown(to, int(st.Uid), int(st.Gid)), copyExtendedAttributes(mounts.PathOf(from), to),
		unix.Chmod(to, st.Mode&^unix.S_IFMT), unix.UtimesNano(to, []unix.Timespec{st.Atim, st.Mtim}))
}

// copyContent creates a regular file. The kernel shares the blocks where the file system can.
func copyContent(ctx context.Context, from string, to entry, size int64) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(beneath.Join(mounts.PathOf(to.dir), to.name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	for at := int64(0); at < size && err == nil; {
		at, err = copyExtent(in, out, at)
		err = cmp.Or(err, context.Cause(ctx))
	}
	if err != nil && !errors.Is(err, unix.ENXIO) { // the rest is a hole
		return err
	}
	return out.Truncate(size)
}

// copyExtent copies the next data from an offset on, and returns their end.
func copyExtent(in, out *os.File, offset int64) (int64, error) {
	start, err := in.Seek(offset, unix.SEEK_DATA)
	if err != nil {
		return 0, err
	}
	end, err := in.Seek(start, unix.SEEK_HOLE)
	if err != nil {
		return 0, err
	}
	for _, f := range []*os.File{in, out} {
		if _, err := f.Seek(start, io.SeekStart); err != nil {
			return 0, err
		}
	}
	n, err := io.CopyN(out, in, min(end-start, copyChunk))
	return start + n, err
}

func copyExtendedAttributes(from, to string) error {
	const maxSize = 64 << 10 // the kernel's limit for the list, and for a value
	for _, inherited := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		_ = unix.Removexattr(to, inherited) // mostly there is none
	}
	n, err := unix.Listxattr(from, nil)
	if errors.Is(err, unix.ENOTSUP) || err == nil && n == 0 {
		return nil
	}
	buffer := make([]byte, maxSize)
	if n, err = unix.Listxattr(from, buffer); err != nil {
		return os.NewSyscallError("listxattr", err)
	}
	for name := range strings.FieldsFuncSeq(string(buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Getxattr(from, name, buffer)
		if err == nil {
			err = unix.Setxattr(to, name, buffer[:n], 0)
		}
		if err != nil && !errors.Is(err, unix.ENOTSUP) { // such as a label that the mount sets
			return fmt.Errorf("copy the attribute %s: %w", name, err)
		}
	}
	return nil
}
