package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
	"unique"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// Link names that Kubernetes' tools expect in an atomically written volume.
const (
	dataLink = "..data"
	tempLink = "..data_tmp"
)

// Files is a volume with given files. Updates are atomic: readers see either the old set of files
// or the new one.
type Files struct {
	// Memory keeps the files in a tmpfs, for secrets.
	Memory bool
	// FirstID is added to the IDs of the owners and groups of the files.
	FirstID int64
	files   map[string]file
	size    int
	pages   int
	entries int // the elements of all paths
}

// entrySize is about the memory that the kernel needs for a file or directory, in bytes.
const entrySize = 1 << 10

// blockSize is the space that even a small file or directory takes on a disk, in bytes.
const blockSize = 4 << 10

// shortPath is a length up to which a tmpfs needs no page for the link to a file.
const shortPath = 100

// Size returns the total size of the added files, in bytes, with entrySize or blockSize for each element of their paths.
func (f *Files) Size() int { return f.size }

// MemorySize returns the bytes of memory that the files take: whole pages, entries and the links to them. It is 0 unless Memory is set.
func (f *Files) MemorySize() int64 {
	if !f.Memory {
		return 0
	}
	return int64(f.pages)*int64(os.Getpagesize()) + 2*entrySize*int64(f.entries)
}

type file struct {
	data unique.Handle[string] // shared, because many pods can each name the same content thousands of times
	mode os.FileMode
	user *int64
}

// Add adds a file at a relative path. It replaces an earlier file at the same path.
func (f *Files) Add(path string, data []byte, mode uint32) {
	if f.files == nil {
		f.files = map[string]file{}
	}
	f.files[path] = file{data: unique.Make(string(data)), mode: os.FileMode(mode) & os.ModePerm}
	entries := strings.Count(path, "/") + 1
	f.entries += entries
	overhead := blockSize
	if f.Memory {
		overhead = entrySize
	}
	f.size += len(data) + overhead*entries
	f.pages += (len(data) + os.Getpagesize() - 1) / os.Getpagesize()
	if len(path) > shortPath {
		f.pages++
	}
}

// AddOwned is Add for a file that is owned by a user.
func (f *Files) AddOwned(path string, data []byte, mode uint32, user int64) {
	f.Add(path, data, mode)
	entry := f.files[path]
	entry.user = &user
	f.files[path] = entry
}

// write updates dir to contain the files. It changes nothing if they are already there.
func (f *Files) write(dir string, group *int64) error {
	if err := f.prepare(dir); err != nil {
		return err
	}
	for path := range f.files {
		if !filepath.IsLocal(path) || strings.HasPrefix(path, "..") {
			return fmt.Errorf("path %q starts with .. or is not relative", path)
		}
	}
	current, err := os.Readlink(filepath.Join(dir, dataLink))
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.EINVAL) { // EINVAL: it is no link
		return err // clearOld would delete the current set
	}
	if err != nil || !f.same(beneath.Join(dir, current)) {
		if err := clearOld(dir, current); err != nil { // the new set may need the room
			return err
		}
		if err := f.checkRoom(dir); err != nil {
			return err
		}
		current, err = f.replace(dir, group)
		if f.Memory && errors.Is(err, syscall.ENOSPC) {
			return fmt.Errorf("%w: %w", errFormerSets, err)
		} else if err != nil {
			return err
		}
	}
	// A killed noded may have stopped after replace, so repair the links even if no file has
	// changed.
	if err := link(dir, "", dir); err != nil {
		return err
	}
	return clearOld(dir, current)
}

// A pod can keep replaced files in memory by holding them open, and the kernel charges them to noded. So the tmpfs is limited.
const (
	// maxSets allows for the current set of files, the next set, and two old sets that subPaths or programs still use.
	maxSets = 4
	// sparePages lets a small volume, such as a token's, keep more old files. spareInodes is for mount points.
	sparePages  = 16
	spareInodes = 512
)

// spareDisk is the bytes that a pod may keep on disk beyond maxSets, so that small volumes can have many old sets.
const spareDisk = 64 << 20

var errFormerSets = errors.New("the pod still uses too many former versions of these files: restart it")

// checkRoom returns an error if the sets that subPaths keep on disk leave no room for another set.
func (f *Files) checkRoom(dir string) error {
	if f.Memory { // the tmpfs has a size
		return nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	total := int64(f.size)
	largest := total
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), "..") {
			continue
		}
		size, err := sizeOfSet(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		total += size
		largest = max(largest, size)
	}
	excess := total - maxSets*largest
	if excess <= 0 {
		return nil
	}
	// The pod's volumes get equal shares, so that their number does not multiply spareDisk.
	siblings, err := os.ReadDir(filepath.Dir(dir))
	if err != nil {
		return err
	}
	if excess*int64(len(siblings)) > spareDisk {
		return errFormerSets
	}
	return nil
}

// sizeOfSet returns the bytes of the files in dir, with blockSize for each file and directory.
func sizeOfSet(dir string) (int64, error) {
	var size int64
	err := filepath.WalkDir(dir, func(_ string, d os.DirEntry, err error) error {
		size += blockSize
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		size += info.Size()
		return nil
	})
	return size, err
}

// prepare creates the volume's directory, with room for the files. A tmpfs never shrinks, because larger old sets may be in use.
func (f *Files) prepare(dir string) error {
	const mode = 0o755 // any user in the pod reads it
	if !f.Memory {
		return scratch(dir, Empty{}, mode, nil)
	}
	size := int64(maxSets*f.pages+sparePages) * int64(os.Getpagesize())
	inodes := uint64((maxSets+2)*f.entries + spareInodes) // with the links to the current and the next set
	if !mounted(dir) {
		return scratch(dir, Empty{Memory: true, Size: size, FirstID: f.FirstID, inodes: inodes}, mode, nil)
	}
	return growTmpfs(dir, size, inodes)
}

// replace writes a new set of files, points the volume's ..data link to it, and returns its name.
func (f *Files) replace(dir string, group *int64) (string, error) {
	fresh, err := os.MkdirTemp(dir, time.Now().UTC().Format("..2006_01_02_15_04_05."))
	if err != nil {
		return "", err
	}
	if err = f.fill(fresh, group); err == nil {
		err = shift(fresh, int(f.FirstID))
	}
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(fresh))
	}
	name := filepath.Base(fresh)
	temp := filepath.Join(dir, tempLink)
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	if err := os.Symlink(name, temp); err != nil {
		return "", err
	}
	return name, os.Rename(temp, filepath.Join(dir, dataLink))
}

// clearOld removes old sets of files, including sets that a killed noded left incomplete. It keeps
// a set if a subPath mount still refers to one of its directories.
func clearOld(dir, current string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	shown, err := os.ReadDir(filepath.Join(filepath.Dir(dir), subPaths))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), "..") || e.Name() == current {
			continue
		}
		old := filepath.Join(dir, e.Name())
		used, err := holds(old, shown)
		if err == nil && !used {
			err = os.RemoveAll(old)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// holds reports whether one of the entries is a mount of a directory in dir.
func holds(dir string, entries []os.DirEntry) (bool, error) {
	if len(entries) == 0 {
		return false, nil
	}
	found := false
	err := filepath.WalkDir(dir, func(_ string, d os.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		here, err := d.Info()
		if err != nil {
			return err
		}
		for _, e := range entries {
			if there, err := e.Info(); err == nil && os.SameFile(here, there) {
				found = true
				return filepath.SkipAll
			}
		}
		return nil
	})
	return found, err
}

func (f *Files) fill(dir string, group *int64) error {
	if err := own(dir, 0o755, group); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for path, entry := range f.files {
		if err := root.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := root.WriteFile(path, []byte(entry.data.Value()), entry.mode); err != nil {
			return err
		}
		mode := entry.mode
		if entry.user != nil {
			if err := root.Chown(path, int(*entry.user), -1); err != nil {
				return err
			}
		}
		if group != nil {
			mode |= 0o440
			if err := root.Chown(path, -1, int(*group)); err != nil {
				return err
			}
		}
		if err := root.Chmod(path, mode); err != nil { // independent of the umask
			return err
		}
	}
	return nil
}

// shift adds first to the IDs of the owners and groups of dir and of everything in it.
func shift(dir string, first int) error {
	if first == 0 {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		if err != nil {
			return err
		}
		return os.Lchown(path, first+int(st.Uid), first+int(st.Gid))
	})
}

// same reports whether dir contains exactly these files.
func (f *Files) same(dir string) bool {
	n := 0
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		entry, ok := f.files[rel]
		if !ok {
			return errDiffers
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if string(b) != entry.data.Value() {
			return errDiffers
		}
		n++
		return nil
	})
	return err == nil && n == len(f.files)
}

var errDiffers = errors.New("differs")

// link makes dir show the data below rel, with symbolic links through the volume's ..data, and
// removes dangling links. Directories and files in dir are mount points (see Mountpoint) and stay.
// They also show the data, for containers that have nothing mounted there.
func link(volume, rel, dir string) error {
	data := beneath.Path(filepath.Join(volume, dataLink), rel)
	shown := map[string]bool{}
	entries, err := os.ReadDir(data)
	if err != nil && !missing(err) {
		return err
	}
	up := strings.Repeat("../", len(elements(rel)))
	for _, e := range entries {
		shown[e.Name()] = true
		err := os.Symlink(up+filepath.Join(beneath.Path(dataLink, rel), e.Name()), filepath.Join(dir, e.Name()))
		if err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	if entries, err = os.ReadDir(dir); err != nil {
		return err
	}
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		switch {
		case rel == "" && strings.HasPrefix(e.Name(), ".."): // not part of the data
		case e.IsDir():
			err = link(volume, filepath.Join(rel, e.Name()), name)
		case e.Type().IsRegular():
			err = copyFile(filepath.Join(data, e.Name()), name)
		case !shown[e.Name()]:
			err = os.Remove(name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// elements splits a clean relative path. It returns no elements for "".
func elements(rel string) []string {
	return strings.FieldsFunc(rel, func(r rune) bool { return r == filepath.Separator })
}

// missing reports whether err means that a mount point's path is absent from the data, or has a
// different file type there.
func missing(err error) bool {
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EISDIR)
}

// copyFile copies the file from to the file to, or truncates to if from does not exist. It writes
// in place, because replacing the file would remove a mount on it. An up-to-date file is not
// written, because programs may watch it.
func copyFile(from, to string) error {
	want, err := os.ReadFile(from)
	source := unix.Stat_t{Mode: 0o644} // readable by any user in the pod
	if err == nil {
		err = unix.Stat(from, &source)
	}
	if err != nil && !missing(err) {
		return err
	}
	if have, err := os.ReadFile(to); err != nil || !bytes.Equal(have, want) {
		if err := os.WriteFile(to, want, 0o600); err != nil {
			return err
		}
	}
	var now unix.Stat_t
	if err := unix.Stat(to, &now); err != nil {
		return err
	}
	if now.Uid != source.Uid || now.Gid != source.Gid {
		if err := os.Chown(to, int(source.Uid), int(source.Gid)); err != nil {
			return err
		}
	}
	if now.Mode&0o777 != source.Mode&0o777 {
		return os.Chmod(to, os.FileMode(source.Mode&0o777))
	}
	return nil
}

// Mountpoint creates a mount point in a volume of Files, or in a SubPath of such a volume. source, or its part sub, is what
// will be mounted: a directory or file of the node; "" means a directory. The container runtime cannot
// create it, because these volumes are mounted read-only. The mount point survives updates of the files.
func (s *Store) Mountpoint(ctx context.Context, podID, volume, path, source, sub string) error {
	if !filepath.IsLocal(path) || strings.HasPrefix(path, "..") {
		return fmt.Errorf(`nothing can be mounted at %q in this volume: the name begins with ".."`, path)
	}
	if source != "" && sub != "" {
		f, err := openBelow(source, sub)
		if err != nil {
			return fmt.Errorf("%s: %w", messages.SubPath(sub), err)
		}
		defer f.Close()
		source = mounts.PathOf(f)
	}
	dir := source == ""
	if !dir {
		fi, err := os.Stat(source)
		if err != nil {
			return err
		}
		dir = fi.IsDir()
	}
	unlock, err := s.locks.lockPod(ctx, podID) // place copies the volume's files
	if err != nil {
		return err
	}
	defer unlock()
	parts := elements(filepath.Clean(path))
	for i := range parts {
		if err := place(volume, strings.Join(parts[:i+1], "/"), dir || i < len(parts)-1); err != nil {
			return fmt.Errorf("create the mount point %q: %w", path, err)
		}
	}
	return nil
}

// place creates a directory or file as a mount point. If a link to the data exists at its path, it
// replaces the link atomically.
func place(volume, rel string, dir bool) error {
	at := beneath.Path(volume, rel)
	flags := uint(0)
	switch fi, err := os.Lstat(at); {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		return err
	case fi.Mode()&os.ModeSymlink != 0:
		flags = unix.RENAME_EXCHANGE
		if to, err := os.Stat(at); err != nil {
			return err
		} else if to.IsDir() != dir {
			return fmt.Errorf("%q in the volume is a file and the mount source a directory, or the reverse", rel)
		}
	case fi.IsDir() != dir:
		flags = unix.RENAME_EXCHANGE // the data has changed since the mount point was created
	default:
		return nil
	}
	if err := reserveMountpoint(volume, rel); err != nil {
		return err
	}
	fresh := filepath.Join(volume, "..place")
	if err := os.RemoveAll(fresh); err != nil {
		return err
	}
	var err error
	if !dir {
		err = copyFile(beneath.Path(filepath.Join(volume, dataLink), rel), fresh)
	} else if err = os.Mkdir(fresh, 0o755); err == nil {
		err = errors.Join(os.Chmod(fresh, 0o755), link(volume, rel, fresh))
	}
	if err == nil {
		err = unix.Renameat2(unix.AT_FDCWD, fresh, unix.AT_FDCWD, at, flags)
	}
	return errors.Join(err, os.RemoveAll(fresh))
}
