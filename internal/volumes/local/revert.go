package local

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// ErrSnapshotTooLarge means that a volume cannot take the data of a snapshot.
var ErrSnapshotTooLarge = errors.New("grow the claim first")

// RevertRequest asks to give a volume the data of a snapshot.
type RevertRequest struct {
	Handle, Snapshot string
	// Size is the least size of the volume, in bytes.
	Size int64
	// Origin identifies the request, see Images.Origin.
	Origin string
	// About describes the former data in the trash.
	About any
	// Confirm is called before the data are exchanged. An error gives the revert up.
	Confirm func() error
}

// Revert is like Images.Write for the data of a snapshot, which stays. The volume does not shrink.
func (s *Snapshots) Revert(ctx context.Context, r RevertRequest) error {
	from, snapshot, err := s.Open(r.Snapshot)
	if err != nil {
		return err
	}
	defer from.Close()
	if err := s.images.checkTrash(r.Handle); err != nil {
		return err
	}
	if s.mounter.hasTree(r.Handle) {
		return ErrBusy
	}
	size := round(r.Size)
	if present, err := os.Stat(s.files.image(r.Handle)); err == nil {
		size = max(size, present.Size())
	}
	if size < snapshot.Capacity {
		return fmt.Errorf("the snapshot has %d bytes, but the volume only %d: %w", snapshot.Capacity, size, ErrSnapshotTooLarge)
	}
	layout, err := sparse.Scan(from)
	if err != nil {
		return err
	}
	return s.images.replace(r.Handle, size, r.About, func(image *os.File) error {
		// The origin arrives in the same rename as the data, so no kill can make a revert happen twice.
		if err := setOrigin(image, r.Origin); err != nil {
			return err
		}
		if err := layout.Copy(ctx, image, from); err != nil {
			return err
		}
		if err := image.Sync(); err != nil {
			return err
		}
		return r.Confirm()
	})
}
