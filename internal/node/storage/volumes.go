package storage

import (
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// volumesEvery is how often the trash is swept and failed operations are retried.
	volumesEvery = 20 * time.Second
	// growRetryDelay is the delay after a failed expansion.
	growRetryDelay = time.Minute
	// volumeTimeout limits the API requests about one volume.
	volumeTimeout = 30 * time.Second
)

// Run reports nearly full claims, grows the volumes of expanded claims and removes the data of deleted volumes, until ctx ends.
func (s *Storage) Run(ctx context.Context) {
	defer s.background.goroutines.Wait()
	s.background.goroutines.Go(func() { s.levels.run(ctx) })
	for tick := time.Tick(volumesEvery); wake.Wait(ctx, s.assigned.volumesChanged, tick); {
		grown, deleted := s.assigned.pending()
		for _, g := range grown {
			s.grower.grow(ctx, g)
		}
		for _, v := range deleted {
			remove := func() { logFailure(ctx, s.cfg.Log, "remove volume failed", v.Name, s.reclaimer.removeVolume(ctx, v)) }
			if claims.Replicated(v) {
				s.background.start(v, remove)
			} else {
				remove()
			}
		}
		logFailure(ctx, s.cfg.Log, "mark volumes with data failed", "", s.markUsed(ctx))
		logFailure(ctx, s.cfg.Log, "purge deleted volumes failed", "", s.cfg.Local.Trash.Sweep(time.Now()))
		s.disk.remind()
		if len(deleted) > 0 {
			s.cfg.StatusChanged.Send()
		}
	}
}

// logFailure logs an error about a volume, unless noded is stopping, or the control plane or the disk is away.
func logFailure(ctx context.Context, log *slog.Logger, what, volume string, err error) {
	outage := errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, local.ErrNoDirectory)
	if err != nil && ctx.Err() == nil && !outage {
		log.Warn(what, "volume", volume, "err", err)
	}
}

// Capacity returns the space for local volumes in bytes, rounded down to 6 significant bits so that it rarely changes. Data
// without a volume reduce the capacity, since the scheduler does not know them.
func (s *Storage) Capacity() (int64, error) {
	size, err := s.cfg.Local.Space.Capacity()
	if err != nil || size <= 0 {
		return 0, err
	}
	orphans, err := s.guard.orphans()
	if err != nil {
		return 0, err
	}
	size = max(size-local.SizeOf(orphans), 0)
	low := max(bits.Len64(uint64(size))-6, 0)
	return size >> low << low, nil
}

// markUsed annotates the volumes that now have data, so that lost data is never replaced by an empty
// volume. It also describes the data on the disk, in case the cluster forgets the volume.
func (s *Storage) markUsed(ctx context.Context) (failed error) {
	for _, v := range list[*corev1.PersistentVolume](s.assigned) {
		if v.DeletionTimestamp != nil || claims.Home(v) != s.cfg.Node || !s.cfg.Local.Has(claims.Handle(v)) {
			continue
		}
		if s.guard.checkOwner(v) != nil { // the volume's pods and transfers report that
			continue
		}
		failed = errors.Join(failed, s.cfg.Local.Images.Describe(claims.Handle(v), s.guard.described(v)), s.Replicas.Recall(ctx, v))
		if metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
			continue
		}
		failed = errors.Join(failed, s.reportData(ctx, v))
	}
	return failed
}

func (s *Storage) reportData(ctx context.Context, v *corev1.PersistentVolume) error {
	ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
	defer cancel()
	target := &wherryv1.Target{Version: "v1", Resource: "persistentvolumes", Name: v.Name}
	metadata := map[string]any{"uid": v.UID, "annotations": map[string]string{claims.HasData: "true"}}
	err := s.cfg.Link.Patch(ctx, target, wherryv1.PatchType_PATCH_TYPE_MERGE, map[string]any{"metadata": metadata})
	return apierr.IgnoreNotFound(err)
}
