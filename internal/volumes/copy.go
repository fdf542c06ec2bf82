package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
)

const (
	// maxFillDepth limits the directories that a copy holds open.
	maxFillDepth = 256
	// maxFillFiles limits the files of a copy.
	maxFillFiles = 1 << 20
	// copyChunk is the number of bytes after which a copy notices that it was cancelled.
	copyChunk = 16 << 20
)

// treeFile is a directory, regular file or symbolic link of a Tree.
type treeFile struct {
	name, source string
	stat         unix.Stat_t
}

func (f *treeFile) kind() uint32 { return f.stat.Mode & unix.S_IFMT }

// isSpecial reports whether the file is a device, a FIFO or a socket.
func (f *treeFile) isSpecial() bool {
	return f.kind() != unix.S_IFDIR && f.kind() != unix.S_IFREG && f.kind() != unix.S_IFLNK
}

// depth returns the number of directories of the tree above the file.
func (f *treeFile) depth() int {
	if f.name == "." {
		return 0
	}
	return strings.Count(f.name, "/") + 1
}

// walkTree calls visit for the files of a tree that are copied.
func walkTree(ctx context.Context, tree Tree, visit func(*treeFile) error) error {
	return tree(func(name, source string) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		f := &treeFile{name: name, source: source}
		if err := unix.Lstat(source, &f.stat); err != nil {
			return &os.PathError{Op: "stat", Path: name, Err: err}
		}
		top, _, _ := strings.Cut(name, "/")
		if top == stagingDir || f.isSpecial() {
			return nil
		}
		return visit(f)
	})
}

// inode identifies a file that has several names.
type inode struct{ device, number uint64 }

func (f *treeFile) inode() inode { return inode{f.stat.Dev, f.stat.Ino} }

func (f *treeFile) hasHardLinks() bool { return f.kind() == unix.S_IFREG && f.stat.Nlink > 1 }

// treeSize is the least that a copy of a tree needs.
type treeSize struct {
	root          *unix.Stat_t // nil if the tree is missing
	files         int          // below the root
	bytes, inodes uint64
}

func measureTree(ctx context.Context, tree Tree) (treeSize, error) {
	var size treeSize
	seen := map[inode]bool{}
	err := walkTree(ctx, tree, func(f *treeFile) error {
		if f.depth() == 0 {
			size.root = &f.stat
			return nil
		}
		size.files++
		switch {
		case f.depth() > maxFillDepth:
			return fmt.Errorf("the directories have more than %d levels", maxFillDepth)
		case size.files >= maxFillFiles:
			return fmt.Errorf("there are more than %d files", maxFillFiles)
		case seen[f.inode()]:
			return nil
		case f.hasHardLinks():
			seen[f.inode()] = true
		}
		size.inodes++
		if f.kind() == unix.S_IFREG {
			size.bytes += uint64(f.stat.Size)
		}
		return nil
	})
	return size, err
}

// fitsInto returns an error if the copy would certainly fill the file system of a directory.
func (s treeSize) fitsInto(dir *os.File) error {
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &st); err != nil {
		return fmt.Errorf("measure the volume: %w", err)
	}
	if free := st.Bavail * uint64(st.Bsize); s.bytes > free {
		return fmt.Errorf("the files have %d MiB, but the volume has room for %d MiB: enlarge it", s.bytes>>20+1, free>>20)
	}
	if st.Files > 0 && s.inodes > st.Ffree {
		return fmt.Errorf("there are %d files, but the volume has room for %d: enlarge it", s.inodes, st.Ffree)
	}
	return nil
}

// treeCopy is a copy in progress. It reaches every file through the open directory above it, so a container that replaces a
// directory by a link cannot lead it elsewhere.
type treeCopy struct {
	root  *os.Root
	group *int64
	// open has the directories from the root to the current file.
	open []copiedDirectory
	// names has the first name of each file with hard links.
	names map[inode]string
}

type copiedDirectory struct {
	*os.File
	source *treeFile
}

// copyTree copies a tree to a new directory in parent.
func copyTree(ctx context.Context, parent *os.File, name string, tree Tree, group *int64) error {
	top, err := makeDirectory(parent, name)
	if err != nil {
		return err
	}
	defer top.Close()
	root, err := os.OpenRoot(mounts.PathOf(top))
	if err != nil {
		return err
	}
	defer root.Close()
	c := &treeCopy{root: root, group: group, names: map[inode]string{}}
	err = walkTree(ctx, tree, func(f *treeFile) error {
		if f.depth() > 0 {
			return c.add(ctx, f)
		}
		dir, err := openDirectory(top, ".")
		if err == nil {
			c.open = append(c.open, copiedDirectory{dir, f})
		}
		return err
	})
	return errors.Join(err, c.closeBelow(0))
}

// closeBelow completes the open directories, except for the uppermost n.
func (c *treeCopy) closeBelow(n int) (err error) {
	for len(c.open) > n {
		last := c.open[len(c.open)-1]
		c.open = c.open[:len(c.open)-1]
		err = errors.Join(err, c.complete(last.File, last.source), last.Close())
	}
	return err
}

func (c *treeCopy) add(ctx context.Context, f *treeFile) error {
	if err := c.closeBelow(f.depth()); err != nil {
		return err
	}
	parent := c.open[f.depth()-1].File
	switch {
	case f.kind() == unix.S_IFDIR:
		dir, err := makeDirectory(parent, path.Base(f.name))
		if err == nil {
			c.open = append(c.open, copiedDirectory{dir, f})
		}
		return err
	case f.kind() == unix.S_IFLNK:
		return c.addSymlink(parent, f)
	case c.names[f.inode()] != "":
		return c.root.Link(c.names[f.inode()], f.name)
	case f.hasHardLinks():
		c.names[f.inode()] = f.name
	}
	return c.addRegular(ctx, parent, f)
}

func (c *treeCopy) addSymlink(parent *os.File, f *treeFile) error {
	target, err := os.Readlink(f.source)
	if err != nil {
		return err
	}
	if err := unix.Symlinkat(target, int(parent.Fd()), path.Base(f.name)); err != nil {
		return &os.PathError{Op: "symlink", Path: f.name, Err: err}
	}
	err = unix.Fchownat(int(parent.Fd()), path.Base(f.name), int(f.stat.Uid), groupOf(&f.stat, c.group), unix.AT_SYMLINK_NOFOLLOW)
	if err != nil {
		return &os.PathError{Op: "chown", Path: f.name, Err: err}
	}
	return nil
}

func (c *treeCopy) addRegular(ctx context.Context, parent *os.File, f *treeFile) (err error) {
	from, err := os.OpenFile(f.source, os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := openEntry(parent, path.Base(f.name), unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	for left := f.stat.Size; left > 0; left -= copyChunk {
		if err := ctx.Err(); err != nil {
			return err
		}
		if _, err := io.CopyN(to, from, min(left, copyChunk)); err != nil {
			return err
		}
	}
	return c.complete(to, f)
}

// complete gives a copy the owner, mode and modification time of its source.
func (c *treeCopy) complete(to *os.File, f *treeFile) error {
	if err := setAttributes(to, &f.stat, c.group); err != nil {
		return err
	}
	if err := unix.UtimesNano(mounts.PathOf(to), []unix.Timespec{f.stat.Mtim, f.stat.Mtim}); err != nil {
		return &os.PathError{Op: "utimes", Path: f.name, Err: err}
	}
	return nil
}

// setAttributes gives a file or directory the owner and mode in st, with an fsGroup if that is not nil. Files lose their
// set-user-ID and set-group-ID bits, which a pod without root could not set either.
func setAttributes(f *os.File, st *unix.Stat_t, group *int64) error {
	mode := os.FileMode(st.Mode).Perm()
	forGroup := os.FileMode(groupFile)
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		forGroup = groupDir
		if st.Mode&unix.S_ISGID != 0 {
			mode |= os.ModeSetgid
		}
		if st.Mode&unix.S_ISVTX != 0 {
			mode |= os.ModeSticky
		}
	}
	if group != nil {
		mode |= forGroup
	}
	if err := f.Chown(int(st.Uid), groupOf(st, group)); err != nil {
		return err
	}
	return f.Chmod(mode)
}

func groupOf(st *unix.Stat_t, group *int64) int {
	if group != nil {
		return int(*group)
	}
	return int(st.Gid)
}
