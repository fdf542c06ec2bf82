package filecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"
)

// Source is a file or directory to copy.
type Source struct {
	// Path ends with "/." for the contents of a directory.
	Path string `json:"path"`
	// FollowLink copies the target if Path itself is a symbolic link.
	FollowLink bool `json:"followLink,omitempty"`
}

// Name returns the name of the archive's first entry, below which all others are. It is "." for the contents of a directory.
func (s Source) Name() string {
	name := path.Base(filepath.ToSlash(s.Path))
	if name == "/" || name == ".." {
		return "."
	}
	return name
}

// Pack writes the source as a tar archive. Hard links become separate files.
func (s Source) Pack(archive, warnings io.Writer) error {
	top := s.Path
	info, err := os.Lstat(top)
	if err != nil {
		return err
	}
	if s.FollowLink || info.IsDir() {
		if top, err = filepath.EvalSymlinks(top); err != nil {
			return err
		}
	}
	w := tar.NewWriter(archive)
	err = filepath.Walk(top, func(file string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		if info.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 {
			warnOfSpecialFile(warnings, file)
			return nil
		}
		below, err := filepath.Rel(top, file)
		if err != nil {
			return err
		}
		return packFile(w, file, path.Join(s.Name(), filepath.ToSlash(below)), info)
	})
	if err != nil {
		return err
	}
	return w.Close()
}

func packFile(w *tar.Writer, file, name string, info fs.FileInfo) error {
	h, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return err
	}
	h.Name = name
	h.ModTime = h.ModTime.Truncate(time.Second) // the writer would round it, also into the future
	switch h.Typeflag {
	case tar.TypeDir:
		h.Name += "/"
		return w.WriteHeader(h)
	case tar.TypeSymlink:
		if h.Linkname, err = os.Readlink(file); err != nil {
			return err
		}
		return w.WriteHeader(h)
	}
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	_, err = io.CopyN(w, f, h.Size)
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%s has shrunk while it was read; copy it again", file)
	}
	return err
}
