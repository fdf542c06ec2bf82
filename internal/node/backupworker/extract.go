package backupworker

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filetree"
)

// extract replaces the content of dir by an archive of restic, with holes in the place of zeros. Such an
// archive has only directories, files and symbolic links.
func extract(dir string, archive *tar.Reader) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := filetree.Remove(beneath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := extractEntry(root, h, archive); err != nil {
			return err
		}
	}
}

func extractEntry(root *os.Root, h *tar.Header, content io.Reader) error {
	name := "." + strings.TrimPrefix(path.Clean("/"+h.Name), sandbox.Data)
	if h.Typeflag == tar.TypeSymlink {
		if err := root.Symlink(h.Linkname, name); err != nil {
			return err
		}
		return root.Lchown(name, h.Uid, h.Gid)
	}
	f, err := create(root, name, h)
	if err != nil {
		return err
	}
	if err := errors.Join(fill(f, h, content), f.Close()); err != nil {
		return err
	}
	return root.Chtimes(name, h.ModTime, h.ModTime)
}

// create creates and opens a directory, or a file that does not exist yet.
func create(root *os.Root, name string, h *tar.Header) (*os.File, error) {
	if h.Typeflag != tar.TypeDir {
		return root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	}
	if err := root.MkdirAll(name, 0o700); err != nil {
		return nil, err
	}
	return root.Open(name)
}

// fill gives a new file its content and its attributes. The owner comes before the mode and the extended
// attributes, because chown clears the setuid bit and file capabilities.
func fill(f *os.File, h *tar.Header, content io.Reader) error {
	if h.Typeflag != tar.TypeDir {
		if err := writeSparse(f, content, h.Size); err != nil {
			return err
		}
	}
	if err := f.Chown(h.Uid, h.Gid); err != nil {
		return err
	}
	if err := f.Chmod(h.FileInfo().Mode()); err != nil {
		return err
	}
	for key, value := range h.PAXRecords {
		attribute, ok := strings.CutPrefix(key, "SCHILY.xattr.")
		if !ok {
			continue
		}
		if err := unix.Fsetxattr(int(f.Fd()), attribute, []byte(value), 0); err != nil {
			return err
		}
	}
	return nil
}

// writeSparse writes the blocks of content that are not all zeros.
func writeSparse(f *os.File, content io.Reader, size int64) error {
	const blockSize = 4096
	var buffer, zeros [blockSize]byte
	for offset := int64(0); offset < size; offset += blockSize {
		block := buffer[:min(size-offset, blockSize)]
		if _, err := io.ReadFull(content, block); err != nil {
			return err
		}
		if bytes.Equal(block, zeros[:len(block)]) {
			continue
		}
		if _, err := f.WriteAt(block, offset); err != nil {
			return err
		}
	}
	return f.Truncate(size)
}
