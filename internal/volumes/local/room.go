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
func (s *Space) obtainRoom() bool { return s.obtain(1) == nil }

// obtain returns ErrNoRoom unless volumes could take a number of bytes. It purges worthless trash if that is enough.
func (s *Space) obtain(bytes int64) error {
	if free, err := s.unused(); err != nil || free >= bytes {
		return err
	}
	defer s.lock()()
	spare, err := s.makeSpareLocked(0, bytes)
	if err == nil && spare < bytes {
		return ErrNoRoom
	}
	return err
}

// WhileRoom calls work with a context that ends with the cause ErrNoRoom before the node is under disk pressure.
func (s *Space) WhileRoom(ctx context.Context, work func(context.Context) error) error {
	return whileRoom(ctx, s.obtainRoom, work)
}

func whileRoom(ctx context.Context, hasRoom func() bool, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for hasRoom() && wake.Sleep(ctx, 200*time.Millisecond) {
		}
		cancel(ErrNoRoom)
	})
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
