package local

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// ErrNoRoom means that the disk has no space to spare for a clone or a scratch volume.
var ErrNoRoom = errors.New("the disk of the volumes has too little free space")

// HasRoom reports whether the disk has more free space than the node needs for itself.
func (s *Space) HasRoom() bool {
	free, err := s.unused()
	return err == nil && free > 0
}

// obtainRoom is HasRoom, but purges worthless trash if that makes room.
func (s *Space) obtainRoom() bool {
	if s.HasRoom() {
		return true
	}
	defer s.lock()()
	return s.purgeWorthlessLocked(1) == nil // a second measurement would fail while a job keeps writing
}

// checkObtainable returns ErrNoRoom unless a number of bytes are free for volumes, or taken by worthless trash. It may trim the trash,
// but purges nothing.
func (s *Space) checkObtainable(bytes int64) error {
	if free, err := s.unused(); err != nil || free >= bytes {
		return err
	}
	defer s.lock()()
	free, worthless, err := s.reclaimableLocked()
	if err == nil && free+SizeOf(worthless) < bytes {
		return ErrNoRoom
	}
	return err
}

// WhileRoom calls work with a context that ends with the cause ErrNoRoom before the node is under disk pressure. Worthless trash is
// purged as work takes its space.
func (s *Space) WhileRoom(ctx context.Context, work func(context.Context) error) error {
	return whileRoom(ctx, s.obtainRoom, work)
}

func whileRoom(ctx context.Context, obtainRoom func() bool, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for obtainRoom() && wake.Sleep(ctx, 200*time.Millisecond) {
		}
		cancel(ErrNoRoom)
	})
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
