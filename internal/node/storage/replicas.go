package storage

import (
	"io"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// ReplicaChanged implements replicaworker.Storage.
func (s *Storage) ReplicaChanged(name string) {
	s.assigned.dataArrived(name)
	s.assigned.volumesChanged.Send() // a new image is marked and described, and a larger device gets a larger file system
}

// TrashData implements replicaworker.Storage.
func (s *Storage) TrashData(v *corev1.PersistentVolume) error {
	if err := s.cfg.Local.Trash.Discard(claims.Handle(v), claims.Renamed(s.guard.described(v), claims.ReplacedSuffix)); err != nil {
		return err
	}
	s.cfg.Log.Warn("moved other data of a volume to the trash, to make room for its second copy", "data", dataOf(v))
	return nil
}

// background has the goroutines of Storage.Run.
type background struct {
	goroutines sync.WaitGroup
	busy       keyed.Locks // by name, during the work on a replicated volume
}

// start works on a replicated volume in a goroutine, unless earlier work has not ended. The work hangs while the volume is suspended,
// and must not hold up the other volumes.
func (b *background) start(v *corev1.PersistentVolume, work func()) {
	if unlock, ok := b.busy.TryLock(v.Name); ok {
		b.goroutines.Go(func() {
			defer unlock()
			work()
		})
	}
}

// interruptible is data whose transfer fails as soon as ended returns an error.
type interruptible struct {
	data  io.WriterTo
	ended func() error
}

// WriteTo implements io.WriterTo.
func (i interruptible) WriteTo(w io.Writer) (int64, error) {
	return i.data.WriteTo(checkedWriter{writer: w, check: i.ended})
}

type checkedWriter struct {
	writer io.Writer
	check  func() error
}

func (c checkedWriter) Write(b []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, err
	}
	return c.writer.Write(b)
}
