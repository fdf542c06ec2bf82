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
// meanwhile, so each file is opened once, without following a link. Only root can reach the target.
type treeCopy struct {
	// root is the path of the target, and names has the first path of each file with hard links, by device and inode.
	root  string
	names map[[2]uint64]string
}

// copyTree copies a directory into an empty directory.
func copyTree(ctx context.Context, from, to *os.File) error {
	c := treeCopy{root: mounts.PathOf(to), names: map[[2]uint64]string{}}
	return c.add(ctx, entry{from, "."}, c.root)
}

// add copies an entry to a path. The kernel's limit for paths also limits the depth.
func (c treeCopy) add(ctx context.Context, e entry, to string) error {
	fd, err := unix.Openat(int(e.dir.Fd()), e.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return ignoreMissing(&os.PathError{Op: "open", Path: e.name, Err: err})
	}
	from := os.NewFile(uintptr(fd), e.name)
	defer from.Close()
	var st unix.Stat_t
	if err := cmp.Or(context.Cause(ctx), unix.Fstat(fd, &st)); err != nil {
		return err
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFLNK:
		return copyLink(fd, to, &st)
	case unix.S_IFDIR:
		err = c.addDirectory(ctx, from, to)
	case unix.S_IFREG:
		inode := [2]uint64{st.Dev, st.Ino}
		if first := c.names[inode]; first != "" {
			return os.Link(first, to)
		}
		if st.Nlink > 1 {
			c.names[inode] = to
		}
		err = copyContent(ctx, mounts.PathOf(from), to, st.Size)
	default:
		err = unix.Mknod(to, st.Mode, int(st.Rdev))
	}
	if err != nil {
		return err
	}
	// In this order: chown clears set-ID bits and capabilities.
	return errors.Join(os.Chown(to, int(st.Uid), int(st.Gid)), copyExtendedAttributes(mounts.PathOf(from), to),
		unix.Chmod(to, st.Mode&^unix.S_IFMT), unix.UtimesNano(to, []unix.Timespec{st.Atim, st.Mtim}))
}

func (c treeCopy) addDirectory(ctx context.Context, from *os.File, to string) error {
	if to != c.root {
		// A name may come twice, first as a link. It must then fail, or the copy would follow that link.
		if err := os.Mkdir(to, 0o700); err != nil {
			return err
		}
	}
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
			if err := c.add(ctx, entry{dir, name}, beneath.Path(to, name)); err != nil {
				return err
			}
		}
	}
}

func copyLink(link int, to string, st *unix.Stat_t) error {
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(link, "", target)
	if err != nil {
		return os.NewSyscallError("readlink", err)
	}
	if err := os.Symlink(string(target[:n]), to); err != nil {
		return err
	}
	return os.Lchown(to, int(st.Uid), int(st.Gid))
}

// copyContent creates a regular file. The kernel shares the blocks where the file system can.
func copyContent(ctx context.Context, from, to string, size int64) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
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
