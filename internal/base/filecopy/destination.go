package filecopy

import (
	"archive/tar"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Destination is the place of a copy.
type Destination struct {
	// Path is a directory that gets the source under its Name. Otherwise it is the name of the copy.
	Path string `json:"path"`
	// Name is the Source's. It is empty for an archive with any entries, for which Path must be a directory.
	Name string `json:"name,omitempty"`
	// Chown gives the files to Owner or, if that is nil, to their owners in the archive.
	Chown bool   `json:"chown,omitempty"`
	Owner *Owner `json:"owner,omitempty"`
	// FollowLinks allows symbolic links in Path. Outside a container, an earlier copy may have planted such a link.
	FollowLinks bool `json:"followLinks,omitempty"`
	// SetID keeps the bits setuid and setgid.
	SetID bool `json:"setID,omitempty"`
}

// Owner is the user and group of a file.
type Owner struct {
	UID int `json:"uid"`
	GID int `json:"gid"`
}

// Unpack extracts an archive, which need not be trusted: it changes only the file or directory that Path and Name select. A file is
// replaced only when it is complete. Existing directories keep their owners and modes.
func (d Destination) Unpack(archive io.Reader, warnings io.Writer) error {
	u := &unpacker{Destination: d, archive: tar.NewReader(archive), warnings: warnings}
	first, err := u.archive.Next()
	if errors.Is(err, io.EOF) {
		return errors.New("there is nothing to copy")
	} else if err != nil {
		return err
	}
	isDir := d.Name == "" || d.Name == "." || first.Typeflag == tar.TypeDir
	target, err := d.target(isDir)
	if err != nil {
		return err
	}
	if isDir {
		return u.unpackTree(target, first)
	}
	if first.Typeflag == tar.TypeLink { // it would name a neighbour of the target
		return errors.New("the archive begins with a hard link")
	}
	if err := u.openRoot(filepath.Dir(target)); err != nil {
		return err
	}
	defer u.root.Close()
	return u.unpackFile(filepath.Base(target), first)
}

// target returns the path of the copy.
func (d Destination) target(isDir bool) (string, error) {
	if link := firstLink(d.Path); link != "" && !d.FollowLinks {
		return "", fmt.Errorf("%s is a symbolic link, which an earlier copy may have made; remove it, or name the real path", link)
	}
	existing := d.resolved()
	info, err := os.Stat(existing)
	if errors.Is(err, fs.ErrNotExist) {
		namesDir := strings.HasSuffix(strings.TrimSuffix(filepath.ToSlash(d.Path), "."), "/")
		if d.Name == "" || namesDir && !isDir {
			return "", fmt.Errorf("the directory %s does not exist; create it first", d.Path)
		}
		return existing, nil
	}
	switch {
	case err != nil:
		return "", err
	case info.IsDir():
		return filepath.Join(existing, d.Name), nil
	case !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is neither a directory nor a regular file; choose another destination", d.Path)
	}
	return existing, nil
}

// resolved returns Path without the symbolic links that may be followed, as far as their targets exist.
func (d Destination) resolved() string {
	followed := d.Path
	rest := ""
	if !d.FollowLinks {
		followed = filepath.Clean(d.Path)
		for parent := filepath.Dir(followed); parent != "/" && parent != followed; parent = filepath.Dir(followed) {
			rest = filepath.Join(filepath.Base(followed), rest)
			followed = parent
		}
	}
	if target, err := filepath.EvalSymlinks(followed); err == nil {
		followed = target
	}
	return filepath.Join(followed, rest)
}

// firstLink returns the first part of a path that is a symbolic link, or "". The links in / belong to the system, as /tmp on macOS.
func firstLink(name string) string {
	prefix := ""
	for part := range strings.SplitAfterSeq(filepath.ToSlash(name), "/") {
		prefix = filepath.Join(prefix, part)
		info, err := os.Lstat(prefix)
		if err == nil && info.Mode()&fs.ModeSymlink != 0 && filepath.Dir(prefix) != "/" {
			return prefix
		}
	}
	return ""
}

// unpacker extracts one archive below root.
type unpacker struct {
	Destination
	archive  *tar.Reader
	warnings io.Writer
	root     *os.Root
	rootPath string // for messages
	// created has the new directories. They get their final attributes last, because they may be read-only.
	created []directory
}

type directory struct {
	name   string
	header *tar.Header
}

// openRoot sets root. A container that mounts a parent of the directory may have swapped in a link since the path was checked.
func (u *unpacker) openRoot(path string) (err error) {
	u.rootPath = path
	if !u.FollowLinks {
		dir, err := OpenResolved(path)
		if err != nil {
			return err
		}
		defer dir.Close()
		path = PathOfDirectory(dir)
	}
	u.root, err = os.OpenRoot(path)
	return err
}

func (u *unpacker) unpackTree(target string, h *tar.Header) error {
	isNew, err := makeDir(target, os.Mkdir, os.Lstat)
	if err != nil {
		return err
	}
	if err := u.openRoot(target); err != nil {
		return err
	}
	defer u.root.Close()
	if isNew {
		err = u.prepareDir(".", h)
	}
	for ; err == nil; h, err = u.archive.Next() {
		if err := u.unpackEntry(h); err != nil {
			return err
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	for _, dir := range slices.Backward(u.created) {
		if err := u.setAttributes(dir.name, dir.header); err != nil {
			return err
		}
	}
	return nil
}

// makeDir accepts an existing directory, but no link to a directory: an earlier copy may have planted that link.
func makeDir(name string, mkdir func(string, fs.FileMode) error, lstat func(string) (fs.FileInfo, error)) (isNew bool, err error) {
	info, err := lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return true, mkdir(name, 0o700)
	case err == nil && !info.IsDir():
		return false, fmt.Errorf("cannot copy a directory to %s, which is no directory; choose another destination", name)
	}
	return false, err
}

// below returns the path of an entry in root.
func (u *unpacker) below(entry string) (string, error) {
	name, err := filepath.Rel(u.Name, filepath.FromSlash(strings.TrimLeft(entry, "/")))
	if err != nil || !filepath.IsLocal(name) {
		return "", fmt.Errorf("the archive's entry %q is outside the copied directory", entry)
	}
	return name, nil
}

func (u *unpacker) unpackEntry(h *tar.Header) error {
	if h.Typeflag == tar.TypeXGlobalHeader {
		return nil
	}
	name, err := u.below(h.Name)
	if err != nil {
		return err
	}
	if err := u.root.MkdirAll(filepath.Dir(name), 0o755); err != nil { // an archive need not list its directories
		return err
	}
	if h.Typeflag != tar.TypeDir {
		return u.unpackFile(name, h)
	}
	isNew, err := makeDir(name, u.root.Mkdir, u.root.Lstat)
	if err != nil || !isNew {
		return err
	}
	return u.prepareDir(name, h)
}

// prepareDir gives a new directory its attributes, but keeps it writable. If the copy is killed, the next copy leaves them as they are.
func (u *unpacker) prepareDir(name string, h *tar.Header) error {
	u.created = append(u.created, directory{name, h})
	writable := *h
	writable.Mode |= 0o700
	return u.setAttributes(name, &writable)
}

// unpackFile creates a file or link beside its place, and then renames it.
func (u *unpacker) unpackFile(name string, h *tar.Header) (err error) {
	incomplete := filepath.Join(filepath.Dir(name), ".incomplete-"+rand.Text())
	defer func() { _ = u.root.Remove(incomplete) }() // it is gone after the rename
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		err = u.write(incomplete)
	case tar.TypeSymlink:
		err = u.root.Symlink(h.Linkname, incomplete)
	case tar.TypeLink:
		err = u.link(h.Linkname, incomplete)
	default:
		warnOfSpecialFile(u.warnings, h.Name)
		return nil
	}
	if err == nil && h.Typeflag != tar.TypeLink {
		err = u.setAttributes(incomplete, h)
	}
	if err == nil {
		err = u.root.Rename(incomplete, name)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(u.rootPath, name), err)
	}
	return nil
}

func (u *unpacker) write(name string) error {
	f, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, u.archive)
	return errors.Join(err, f.Close())
}

func (u *unpacker) link(entry, name string) error {
	original, err := u.below(entry)
	if err != nil {
		return err
	}
	return u.root.Link(original, name)
}

func (u *unpacker) setAttributes(name string, h *tar.Header) error {
	if u.Chown {
		owner := cmp.Or(u.Owner, &Owner{UID: h.Uid, GID: h.Gid})
		if err := u.root.Lchown(name, owner.UID, owner.GID); err != nil {
			return err
		}
	}
	if h.Typeflag == tar.TypeSymlink {
		return nil
	}
	mode := h.FileInfo().Mode()
	if !u.SetID {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	}
	return errors.Join(u.root.Chtimes(name, time.Time{}, h.ModTime), u.root.Chmod(name, mode))
}
