package storage

import (
	"context"
	"io"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// ReplicaChanged implements replicaworker.Storage.
func (s *Storage) ReplicaChanged(name string) {
	s.dataArrived(name)
	s.volumesChanged.Send() // a new image is marked and described, and a larger device gets a larger file system
}

// TrashData implements replicaworker.Storage.
func (s *Storage) TrashData(v *corev1.PersistentVolume) error {
	if err := s.cfg.Local.Discard(claims.Handle(v), claims.Renamed(claims.Description(v), claims.ReplacedSuffix)); err != nil {
		return err
	}
	s.cfg.Log.Warn("moved other data of a volume to the trash, to make room for its second copy", "data", dataOf(v))
	return nil
}

// ReadVolume returns a context for a backup of a volume, see replicaworker.Set.Read.
func (s *Storage) ReadVolume(ctx context.Context, v *corev1.PersistentVolume) (_ context.Context, done func(), err error) {
	return s.Replicas.Read(ctx, claims.Handle(v))
}

// inBackground works on a replicated volume, unless earlier work has not ended. The work hangs while the volume is suspended,
// and must not hold up the other volumes.
func (s *Storage) inBackground(v *corev1.PersistentVolume, work func()) {
	if unlock, ok := s.busy.TryLock(v.Name); ok {
		s.background.Go(func() {
			defer unlock()
			work()
		})
	}
}

// growReplicated grows the file system once the workers have grown both copies and the device.
func (s *Storage) growReplicated(ctx context.Context, g growth) {
	if s.Replicas.Size(claims.Handle(g.volume)) < g.volume.Spec.Capacity.Storage().Value() {
		return
	}
	s.inBackground(g.volume, func() {
		if !s.tryGrowth(ctx, g) {
			wake.Sleep(ctx, growRetryDelay)
		}
	})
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
