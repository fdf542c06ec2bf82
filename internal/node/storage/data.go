package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// hold waits until no pod is mounting or unmounting a volume, and keeps pods from doing so until Release, which may
// be called again.
func (s *Storage) hold(ctx context.Context, name string) (*volumes.Held, error) {
	h, err := s.cfg.Volumes.Hold(ctx, name)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, apierr.Conflict("persistentvolumes", name, err)
	}
	if err != nil {
		return nil, err
	}
	h.Release = sync.OnceFunc(h.Release)
	return h, nil
}

// used returns the error for a volume that pods use.
func (s *Storage) used(name string, uids []string) error {
	for _, p := range list[*corev1.Pod](s) {
		if slices.Contains(uids, string(p.UID)) {
			return apierr.Conflict("persistentvolumes", name,
				fmt.Errorf("pod %s uses it on node %s", p.Name, s.cfg.Node))
		}
	}
	return apierr.Conflict("persistentvolumes", name,
		fmt.Errorf("a deleted pod still uses it on node %s", s.cfg.Node))
}

// image is a volume's data.
type image struct{ *os.File }

// WriteTo implements io.WriterTo.
func (i image) WriteTo(w io.Writer) (int64, error) { return 0, sparse.Send(w, i.File) }

// OpenVolume implements nodeservice.VolumeData and kubelethttp.Volumes.
func (s *Storage) OpenVolume(
	ctx context.Context, name string, pause time.Duration,
) (io.WriterTo, string, func() error, error) {
	ctx, stop, err := s.read(ctx, name)
	if err != nil {
		return nil, "", nil, err
	}
	f, how, closeImage, err := s.openImage(ctx, name, pause)
	if err != nil {
		stop()
		return nil, "", nil, err
	}
	done := func() error {
		defer stop()
		return closeImage()
	}
	return interruptible{data: image{f}, ended: func() error { return context.Cause(ctx) }}, how, done, nil
}

// read returns a context for reading a volume's data, see replicaworker.Set.Read. An incomplete copy counts as missing.
func (s *Storage) read(ctx context.Context, name string) (_ context.Context, done func(), err error) {
	if err := s.cfg.Local.Ready(); err != nil {
		return nil, nil, dataError(name, err)
	}
	ctx, done, err = s.Replicas.Read(ctx, name)
	if err == nil {
		return ctx, done, nil
	}
	if found, unknown := s.cfg.Local.Inspect(name); unknown == nil && !found.Complete {
		err = apierr.NotFound("persistentvolumes", name)
	}
	return nil, nil, err
}

// openImage implements OpenVolume. ctx must be from read.
func (s *Storage) openImage(ctx context.Context, name string, pause time.Duration) (*os.File, string, func() error, error) {
	if v, ok := get[*corev1.PersistentVolume](s, "", name); ok {
		if err := s.CheckOwner(v); err != nil {
			return nil, "", nil, err
		}
	}
	h, err := s.hold(ctx, name)
	if err != nil {
		return nil, "", nil, err
	}
	mount := ""
	if len(h.Pods) > 0 && !s.cfg.Local.Has(name) { // the pods are waiting for missing data
		h.Release()
		return nil, "", nil, apierr.NotFound("persistentvolumes", name)
	}
	if len(h.Pods) > 0 {
		if pause == 0 {
			h.Release()
			return nil, "", nil, s.used(name, h.Pods)
		}
		mount = h.Dir
	}
	source := local.Source{Handle: name, Mount: mount, Pause: pause}
	if mount != "" {
		source.Cloned = h.Release
	}
	f, how, err := s.cfg.Local.Read(ctx, source)
	if err != nil {
		h.Release()
		return nil, "", nil, dataError(name, err)
	}
	done := f.Close
	if mount != "" { // the copy is complete
		h.Release()
	} else {
		done = func() error {
			defer h.Release()
			return f.Close()
		}
	}
	if pause == 0 { // a move takes the file system as it is
		return f, how, done, nil
	}
	damage, err := local.Damage(ctx, f)
	if err != nil {
		return nil, "", nil, apierr.Unavailable("check the volume's file system: %v", errors.Join(err, done()))
	}
	if damage != "" {
		how = volumedata.Damaged
		s.cfg.Log.Warn("the file system of a volume is damaged", "volume", name, "damage", damage)
	}
	return f, how, done, nil
}

// dataError gives an error about a volume's data its API error kind.
func dataError(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, local.ErrIncomplete):
		return apierr.NotFound("persistentvolumes", name)
	case errors.Is(err, local.ErrBusy), errors.Is(err, local.ErrAttached), errors.Is(err, volumes.ErrWaiting):
		return apierr.Conflict("persistentvolumes", name, err)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, context.DeadlineExceeded), errors.Is(err, sparse.ErrBroken),
		errors.Is(err, local.ErrPauseTooShort), errors.Is(err, local.ErrNoRoom), errors.Is(err, local.ErrNoTrash),
		errors.Is(err, local.ErrSnapshotTooLarge):
		return apierr.New(apierr.ErrInvalid, "%w", err)
	case err != nil:
		return apierr.Unavailable("%w", err)
	}
	return nil
}

// WriteVolume implements nodeservice.VolumeData. It never replaces the data of a volume that belongs to
// this node. Any other existing data moves to the trash: it may be the newer copy if the control plane was
// restored from a backup.
func (s *Storage) WriteVolume(
	ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader,
) error {
	name := v.Name
	h, err := s.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	switch has := s.cfg.Local.Has(name); {
	case has && s.home(name):
		return apierr.AlreadyExists("persistentvolumes", name)
	case has && len(h.Pods) > 0: // without data, pods are only waiting
		return s.used(name, h.Pods)
	}
	replaced, err := s.replacedDescription(v)
	if err != nil {
		return err
	}
	err = s.Replicas.Exclusive(ctx, name, func() error { return dataError(name, s.cfg.Local.Write(name, size, data, replaced)) })
	if err != nil {
		return err
	}
	s.dataArrived(name)
	return nil
}

// dataArrived wakes the pods that may be waiting for the data of a volume.
func (s *Storage) dataArrived(name string) {
	s.refreshPods(func(p *corev1.Pod, v *corev1.Volume) bool { return s.volumeName(p, v) == name })
}

// home reports whether a volume's data belongs to this node, which may be the secondary. Until the first full update, it assumes
// so for every volume.
func (s *Storage) home(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	assigned := all[*corev1.PersistentVolume](s.objects)
	return !s.synced || slices.ContainsFunc(assigned, func(v *corev1.PersistentVolume) bool {
		if claims.Handle(v) != name {
			return false
		}
		r, _ := claims.ReplicationOf(v)
		return claims.Home(v) == s.cfg.Node || r.Has(s.cfg.Node)
	})
}

// DiscardVolume implements kubelethttp.Volumes.
func (s *Storage) DiscardVolume(ctx context.Context, v *corev1.PersistentVolume) error {
	name := v.Name
	h, err := s.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	if len(h.Pods) > 0 {
		return s.used(name, h.Pods)
	}
	if s.home(name) {
		return apierr.Conflict("persistentvolumes", name, fmt.Errorf("node %s has its data", s.cfg.Node))
	}
	return s.Replicas.Discard(ctx, v, func() error { return dataError(name, s.cfg.Local.Discard(name, v)) })
}

// DeletedVolumes implements kubelethttp.Volumes.
func (s *Storage) DeletedVolumes() (*corev1.PersistentVolumeList, error) {
	trash, err := s.cfg.Local.Trash()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	orphans, err := s.orphans()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	out := &corev1.PersistentVolumeList{
		TypeMeta: metav1.TypeMeta{Kind: "PersistentVolumeList", APIVersion: "v1"},
		Items:    []corev1.PersistentVolume{},
	}
	isIncomplete := func(stored local.Stored) bool { return stored.Incomplete } // such a copy must not be offered as data
	trash = slices.DeleteFunc(trash, isIncomplete)
	orphans = slices.DeleteFunc(orphans, isIncomplete)
	for _, t := range trash {
		v := listed(t)
		v.DeletionTimestamp = &metav1.Time{Time: cmp.Or(t.At, time.Now())}
		out.Items = append(out.Items, *v)
	}
	for _, orphan := range orphans {
		out.Items = append(out.Items, *listed(orphan))
	}
	return out, nil
}

// listed returns data as DeletedVolumes lists them, with their size and the time of their last change.
func listed(stored local.Stored) *corev1.PersistentVolume {
	v := Described(stored)
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, claims.DataSize, strconv.FormatInt(stored.Size, 10))
	v.Status.LastPhaseTransitionTime = &metav1.Time{Time: stored.Written}
	return v
}

// orphans returns the data that belong to no volume of this node: retained data, and data that the cluster
// has forgotten.
func (s *Storage) orphans() ([]local.Stored, error) {
	live, err := s.cfg.Local.Volumes()
	return slices.DeleteFunc(live, func(v local.Stored) bool { return s.home(v.Handle) }), err
}

// UndeleteVolume implements nodeservice.VolumeData.
func (s *Storage) UndeleteVolume(ctx context.Context, name string) error {
	undelete := func() error { return dataError(name, s.cfg.Local.Undelete(name)) }
	if s.cfg.Local.Has(name) { // Undelete replaces no data, so no pod has to be disturbed
		return undelete()
	}
	if err := s.Replicas.Exclusive(ctx, name, undelete); err != nil {
		return err
	}
	s.dataArrived(name)
	return nil
}

// PurgeVolume implements kubelethttp.Volumes.
func (s *Storage) PurgeVolume(name string) error { return dataError(name, s.cfg.Local.Purge(name)) }

// markUsed annotates the volumes that now have data, so that lost data is never replaced by an empty
// volume. It also describes the data on the disk, in case the cluster forgets the volume.
func (s *Storage) markUsed(ctx context.Context) (failed error) {
	for _, v := range list[*corev1.PersistentVolume](s) {
		if v.DeletionTimestamp != nil || claims.Home(v) != s.cfg.Node || !s.cfg.Local.Has(claims.Handle(v)) {
			continue
		}
		if s.CheckOwner(v) != nil { // the volume's pods and transfers report that
			continue
		}
		failed = errors.Join(failed, s.cfg.Local.Describe(claims.Handle(v), claims.Description(v)), s.Replicas.Recall(ctx, v))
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
