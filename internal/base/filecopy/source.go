package filecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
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
func (s Source) Pack(archive, warnings io.Writer) (err error) {
	top := s.Path
	if s.FollowLink {
		if top, err = filepath.EvalSymlinks(top); err != nil {
			return err
		}
	}
	w := tar.NewWriter(archive)
	err = Walk(top, func(e Entry) error {
		name := path.Join(s.Name(), e.Name)
		switch mode := e.Info.Mode(); {
		case mode.IsRegular():
			return packFile(w, name, e)
		case mode.Type() == fs.ModeDir:
			return writeHeader(w, name+"/", e.Info, "")
		case mode.Type() == fs.ModeSymlink:
			link, err := e.readLink()
			if err != nil {
				return err
			}
			return writeHeader(w, name, e.Info, link)
		}
		warnOfSpecialFile(warnings, e.fullPath())
		return nil
	})
	if err != nil {
		return err
	}
	return w.Close()
}

func writeHeader(w *tar.Writer, name string, info fs.FileInfo, link string) error {
	h, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return err
	}
	h.Name = name
	h.ModTime = h.ModTime.Truncate(time.Second) // the writer would round it, also into the future
	return w.WriteHeader(h)
}

func packFile(w *tar.Writer, name string, e Entry) error {
	f, info, err := e.Open()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := writeHeader(w, name, info, ""); err != nil {
		return err
	}
	_, err = io.CopyN(w, f, info.Size())
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%s has shrunk while it was read; copy it again", e.fullPath())
	}
	return err
}
