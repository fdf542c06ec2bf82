package images

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// How layers and overlayfs mark deleted files of lower layers.
const (
	whiteoutPrefix = ".wh."
	whiteoutMeta   = ".wh..wh."
	whiteoutOpaque = ".wh..wh..opq"
	opaqueXattr    = "trusted.overlay.opaque"
)

// maxNames limits the memory for the names and headers of a layer's entries, in bytes.
const maxNames = 128 << 20

// unpacker observes how a layer is unpacked into root. It converts whiteouts to overlayfs' format
// and records which directories have no entry in the layer.
type unpacker struct {
	root   string
	listed map[string]bool // directories with an entry
	passed map[string]bool // parent directories of entries
	hidden []string        // paths below root that are whited out
	names  int             // see maxNames
}

// charge counts a name that the unpacker holds in memory.
func (u *unpacker) charge(name string) { u.names += len(name) + 64 }

func newUnpacker(root string) *unpacker {
	return &unpacker{root: root, listed: map[string]bool{}, passed: map[string]bool{}}
}

// filter limits the names of a layer, and removes extended attributes with which a layer could
// control overlayfs.
func (u *unpacker) filter(h *tar.Header) error {
	for _, name := range []string{h.Name, h.Linkname} {
		if len(name) > unix.PathMax {
			return fmt.Errorf("the name %.100q has more than %d bytes", name, unix.PathMax)
		}
	}
	if u.names > maxNames {
		return errors.New("the layer has too many entries: split it into several layers")
	}
	for k := range h.PAXRecords {
		name := strings.TrimPrefix(k, "SCHILY.xattr.")
		if strings.HasPrefix(name, "trusted.overlay.") || strings.HasPrefix(name, "user.overlay.") {
			delete(h.PAXRecords, k)
		}
	}
	name := strings.TrimPrefix(path.Clean("/"+h.Name), "/")
	if h.Typeflag == tar.TypeDir {
		u.listed[name] = true
		u.detach(h)
		u.charge(h.Name)
	}
	for dir := path.Dir(name); dir != "." && dir != "/" && !u.passed[dir]; dir = path.Dir(dir) {
		u.passed[dir] = true
		u.charge(h.Name)
	}
	return nil
}

// detach copies and counts the header of a directory, which archive.Apply holds until the layer ends. Any string of the original
// may be a part of a megabyte of PAX records, and would keep them all in memory.
func (u *unpacker) detach(h *tar.Header) {
	const headerSize = 256
	u.names += headerSize
	records := map[string]string{}
	for k, v := range h.PAXRecords {
		records[strings.Clone(k)] = strings.Clone(v)
		u.charge(k + v)
	}
	*h = tar.Header{
		Typeflag:   h.Typeflag,
		Name:       strings.Clone(h.Name),
		Mode:       h.Mode,
		Uid:        h.Uid,
		Gid:        h.Gid,
		ModTime:    h.ModTime,
		AccessTime: h.AccessTime,
		PAXRecords: records,
	}
}

// whiteout marks opaque directories and records other whiteouts for finish. It reports whether the
// entry is an ordinary file. The path p has just been resolved beneath root.
func (u *unpacker) whiteout(_ *tar.Header, p string) (bool, error) {
	dir := filepath.Dir(p)
	base := filepath.Base(p)
	switch {
	case base == whiteoutOpaque:
		return false, setOpaque(dir)
	case strings.HasPrefix(base, whiteoutMeta):
		return false, nil // aufs metadata
	case !strings.HasPrefix(base, whiteoutPrefix):
		u.charge(strings.TrimPrefix(p, u.root)) // archive.Apply holds the path
		return true, nil
	}
	name := base[len(whiteoutPrefix):]
	if name == "" || name == "." || name == ".." {
		return false, fmt.Errorf("whiteout %q names no file", base)
	}
	rel, err := filepath.Rel(u.root, filepath.Join(dir, name))
	u.hidden = append(u.hidden, rel)
	u.charge(p)
	return false, err
}

// finish creates the whiteouts after all other entries. If the layer itself contains a file at such
// a path, the file already hides what is below; a directory must be made opaque. Later entries may
// have replaced the parent directories of a whiteout, for example with links, so each path is
// resolved again.
func (u *unpacker) finish() error {
	for _, name := range u.hidden {
		dir, err := findDir([]string{u.root}, filepath.Dir(name))
		if err != nil {
			return err
		}
		if dir == "" {
			continue // the layer's own file hides everything below
		}
		p := filepath.Join(dir, filepath.Base(name))
		switch fi, err := os.Lstat(p); {
		case errors.Is(err, fs.ErrNotExist):
			if err := unix.Mknod(p, unix.S_IFCHR, 0); err != nil {
				return fmt.Errorf("create whiteout: %w", err)
			}
		case err != nil:
			return err
		case fi.IsDir():
			if err := setOpaque(p); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeBare lists the directories that have no entry of their own in the layer in a file, parents first. It returns the file's path,
// or "" if there is no such directory. The list must not stay in memory, because all layers of an image may wait for the first.
func (u *unpacker) writeBare() (string, error) {
	var bare []string
	for dir := range u.passed {
		if !u.listed[dir] {
			bare = append(bare, dir)
		}
	}
	if len(bare) == 0 {
		return "", nil
	}
	slices.Sort(bare)
	f, err := os.Create(u.root + ".bare")
	if err != nil {
		return "", err
	}
	out := bufio.NewWriter(f)
	for _, dir := range bare {
		_, _ = out.WriteString(dir + "\x00") // Flush reports the error
	}
	return f.Name(), errors.Join(out.Flush(), f.Close())
}

func setOpaque(dir string) error {
	if err := unix.Lsetxattr(dir, opaqueXattr, []byte("y"), 0); err != nil {
		return fmt.Errorf("mark directory opaque: %w", err)
	}
	return nil
}

// inherit copies owner, mode and time of directories in root from the layers below, topmost first, because overlayfs shows the
// attributes of the uppermost directory. bare is the file from writeBare, which inherit removes.
func inherit(root, bare string, lowers []string) error {
	f, err := os.Open(bare)
	if err != nil {
		return err
	}
	defer f.Close()
	for in := bufio.NewReader(f); ; {
		dir, err := in.ReadString(0)
		if err == io.EOF {
			return os.Remove(bare)
		} else if err != nil {
			return err
		}
		dir = strings.TrimSuffix(dir, "\x00")
		own, err := findDir([]string{root}, dir)
		if err != nil {
			return err
		}
		if own == "" {
			continue // a link, or replaced by something else
		}
		from, err := findDir(lowers, dir)
		if err != nil {
			return err
		}
		if from == "" {
			continue
		}
		if err := copyAttributes(from, own); err != nil {
			return fmt.Errorf("attributes of %s: %w", dir, err)
		}
	}
}

func copyAttributes(from, to string) error {
	fi, err := os.Lstat(from)
	if err != nil {
		return err
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok {
		return errors.New("no owner known")
	}
	if err := os.Lchown(to, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := unix.Fchmodat(unix.AT_FDCWD, to, st.Mode&0o7777, 0); err != nil {
		return err
	}
	return os.Chtimes(to, fi.ModTime(), fi.ModTime())
}
