package backupworker

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// restore replaces a volume's data. It has a normal priority, because pods wait for it.
func (w *Worker) restore(ctx context.Context, v *volume) error {
	v.repository.Background = nil
	return w.Volumes.FillVolume(ctx, v.Object, claims.TransferOf(v.Object).ID, func(t *local.Tree) error {
		return v.restoreTo(ctx, t)
	})
}

// drill reads all backups of a volume, and restores the newest backup to a scratch volume if the disk has room.
func (w *Worker) drill(ctx context.Context, v *volume) error {
	if err := v.repository.Check(ctx); err != nil {
		return err
	}
	v.result.Note = "restored and compared with its checksums"
	err := w.Local.Scratch(ctx, v.Object.Spec.Capacity.Storage().Value(), v.restoreTo)
	if errors.Is(err, local.ErrNoRoom) {
		v.result.Note, err = "read back and compared with its checksums; the disk has no room for a restore", nil
	}
	return err
}

// restoreTo restores a snapshot into an empty volume.
func (v *volume) restoreTo(ctx context.Context, t *local.Tree) error {
	err := v.repository.Restore(ctx, v.Snapshot, t.Device())
	if errors.Is(err, restic.ErrFull) {
		// restic 0.14 fills the holes of sparse files, which may be larger than their volume.
		err = v.repository.Dump(ctx, v.Snapshot, sandbox.Data, func(r io.Reader) error { return extract(t.Path(), tar.NewReader(r)) })
	}
	if errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("the backup does not fit into %s: restore it into a larger claim", v.Object.Spec.Capacity.Storage())
	}
	return err
}

// extract replaces the content of dir by an archive of restic, with holes in the place of zeros. Such an archive has only
// directories, files and symbolic links.
func extract(dir string, archive *tar.Reader) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = cmp.Or(err, root.RemoveAll(e.Name()))
	}
	for err == nil {
		var h *tar.Header
		if h, err = archive.Next(); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = extractEntry(root, "."+strings.TrimPrefix(path.Clean("/"+h.Name), sandbox.Data), h, archive)
		}
	}
	return err
}

func extractEntry(root *os.Root, name string, h *tar.Header, content io.Reader) error {
	flags := os.O_CREATE | os.O_EXCL | os.O_WRONLY
	switch h.Typeflag {
	case tar.TypeSymlink:
		return cmp.Or(root.Symlink(h.Linkname, name), root.Lchown(name, h.Uid, h.Gid))
	case tar.TypeDir:
		if err := root.MkdirAll(name, 0o700); err != nil {
			return err
		}
		flags = os.O_RDONLY
	}
	f, err := root.OpenFile(name, flags, 0o600)
	if err != nil {
		return err
	}
	if h.Typeflag != tar.TypeDir {
		err = writeSparse(f, content, h.Size)
	}
	err = cmp.Or(err, f.Chown(h.Uid, h.Gid), f.Chmod(h.FileInfo().Mode()))
	for key, value := range h.PAXRecords {
		if attribute, ok := strings.CutPrefix(key, "SCHILY.xattr."); ok {
			err = cmp.Or(err, unix.Fsetxattr(int(f.Fd()), attribute, []byte(value), 0))
		}
	}
	return cmp.Or(err, f.Close(), root.Chtimes(name, h.ModTime, h.ModTime))
}

func writeSparse(f *os.File, content io.Reader, size int64) error {
	var block, zeros [4096]byte
	for at := int64(0); at < size; at += int64(len(block)) {
		n, err := io.ReadFull(content, block[:min(size-at, int64(len(block)))])
		if err == nil && !bytes.Equal(block[:n], zeros[:n]) {
			_, err = f.WriteAt(block[:n], at)
		}
		if err != nil {
			return err
		}
	}
	return f.Truncate(size)
}
