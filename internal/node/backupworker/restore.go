package backupworker

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// restore replaces a volume's data. It has a normal priority, because pods wait for it.
func (w *Worker) restore(ctx context.Context, v *volume) error {
	v.repository.Background = nil
	if v.Directory != nil {
		return w.restoreDirectory(ctx, v)
	}
	return w.Volumes.FillVolume(ctx, v.Object, claims.TransferOf(v.Object).ID, func(t *local.Tree) error {
		return v.restoreTo(ctx, t)
	})
}

// drill reads all backups of a volume, and restores the newest to a scratch volume if the disk has room.
func (w *Worker) drill(ctx context.Context, v *volume) error {
	if err := v.repository.Check(ctx); err != nil {
		return err
	}
	err := w.Local.Mounter.Scratch(ctx, v.capacity(), v.restoreTo)
	if errors.Is(err, local.ErrNoRoom) {
		v.result.Note = "read back and compared with its checksums; the disk has no room for a restore"
		return nil
	}
	v.result.Note = "restored and compared with its checksums"
	return err
}

// restoreTo restores a snapshot into an empty volume.
func (v *volume) restoreTo(ctx context.Context, t *local.Tree) error {
	err := v.repository.Restore(ctx, v.Snapshot, sandbox.Volume{Device: t.Device()})
	if errors.Is(err, restic.ErrFull) {
		// restic 0.14 fills the holes of sparse files, which may be larger than their volume.
		err = v.repository.Dump(ctx, v.Snapshot, sandbox.Data, func(archive io.Reader) error {
			return extract(t.Path(), tar.NewReader(archive))
		})
	}
	if errors.Is(err, unix.ENOSPC) && v.Directory != nil { // only a drill restores a directory to a volume
		return local.ErrNoRoom
	}
	if errors.Is(err, unix.ENOSPC) {
		capacity := v.Object.Spec.Capacity.Storage()
		return fmt.Errorf("the backup does not fit into %s: restore it into a larger claim", capacity)
	}
	return err
}

// capacity returns the size of a scratch volume for the data, in bytes.
func (v *volume) capacity() int64 {
	if v.Directory != nil {
		return 2*v.Directory.Bytes + 16<<20
	}
	return v.Object.Spec.Capacity.Storage().Value()
}
