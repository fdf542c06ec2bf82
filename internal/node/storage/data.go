package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Data reads, writes and discards the data of local volumes, for moves, backups, imports and exports.
type Data struct {
	node     string
	local    *local.Driver
	log      *slog.Logger
	assigned *assigned
	guard    *guard
	replicas *replicaworker.Set

	statusChanged wake.Signal
	arrivals      arrivals
	copies        listing[[]points.Report]
	deleted       listing[*corev1.PersistentVolumeList]
}

// ReadVolume returns a context for a backup of a volume, see replicaworker.Set.Read.
func (d *Data) ReadVolume(ctx context.Context, v *corev1.PersistentVolume) (_ context.Context, done func(), err error) {
	return d.replicas.Read(ctx, claims.Handle(v))
}

// image is a volume's data.
type image struct{ *os.File }

// WriteTo implements io.WriterTo.
func (i image) WriteTo(w io.Writer) (int64, error) { return 0, sparse.Send(w, i.File) }

// OpenVolume implements nodeservice.VolumeData.
func (d *Data) OpenVolume(
	ctx context.Context, name string, pause time.Duration,
) (io.WriterTo, string, func() error, error) {
	ctx, stop, err := d.read(ctx, name)
	if err != nil {
		return nil, "", nil, err
	}
	f, how, closeImage, err := d.openImage(ctx, name, pause)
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

// read returns a context for reading a volume's data, see replicaworker.Set.Read. An incomplete replica counts as missing.
func (d *Data) read(ctx context.Context, name string) (_ context.Context, done func(), err error) {
	if err := d.local.Ready(); err != nil {
		return nil, nil, dataError(name, err)
	}
	ctx, done, err = d.replicas.Read(ctx, name)
	if err == nil {
		return ctx, done, nil
	}
	if found, unknown := d.local.Replicas.Inspect(name); unknown == nil && !found.Complete {
		err = apierr.NotFound("persistentvolumes", name)
	}
	return nil, nil, err
}

// openImage implements OpenVolume. ctx must be from read.
func (d *Data) openImage(ctx context.Context, name string, pause time.Duration) (*os.File, string, func() error, error) {
	if v, ok := get[*corev1.PersistentVolume](d.assigned, "", name); ok {
		if err := d.guard.checkOwner(v); err != nil {
			return nil, "", nil, err
		}
	}
	h, err := d.guard.hold(ctx, name)
	if err != nil {
		return nil, "", nil, err
	}
	mount := ""
	if len(h.Pods) > 0 && !d.local.Has(name) { // the pods are waiting for missing data
		h.Release()
		return nil, "", nil, apierr.NotFound("persistentvolumes", name)
	}
	if len(h.Pods) > 0 {
		if pause == 0 {
			h.Release()
			return nil, "", nil, d.guard.used(name, h.Pods)
		}
		mount = h.Dir
	}
	source := local.Source{Handle: name, Mount: mount, Pause: pause}
	if mount != "" {
		source.Cloned = h.Release
	}
	f, how, err := d.local.Reader.Read(ctx, source)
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
		d.log.Warn("the file system of a volume is damaged", "volume", name, "damage", damage)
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
		errors.Is(err, local.ErrSnapshotTooLarge), errors.Is(err, local.ErrShareFull):
		return apierr.New(apierr.ErrInvalid, "%w", err)
	case err != nil:
		return apierr.Unavailable("%w", err)
	}
	return nil
}

// WriteVolume implements nodeservice.VolumeData. It never replaces the data of a volume that belongs to
// this node. Any other existing data move to the trash: they may be the newer data if the control plane was
// restored from a backup.
func (d *Data) WriteVolume(
	ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader,
) error {
	name := v.Name
	isClone := claims.TransferOf(v).Kind == claims.Clone // the target of a move does not know its volume yet
	if isClone {
		d.assigned.awaitVolume(ctx, name, func(*corev1.PersistentVolume) bool { return true })
	}
	h, err := d.guard.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	known, exists := get[*corev1.PersistentVolume](d.assigned, "", name)
	isGone := !exists || claims.Abandoned(known)
	switch has := d.local.Has(name); {
	case isClone && isGone: // nothing would ever remove the data
		return apierr.Conflict("persistentvolumes", name, errors.New("the volume was deleted, or has not reached the node yet"))
	case has && d.assigned.home(name):
		return apierr.AlreadyExists("persistentvolumes", name)
	case has && len(h.Pods) > 0: // without data, pods are only waiting
		return d.guard.used(name, h.Pods)
	}
	replaced, err := d.guard.replacedDescription(v)
	if err != nil {
		return err
	}
	err = d.replicas.Exclusive(ctx, name, func() error { return dataError(name, d.local.Images.Write(name, size, data, replaced)) })
	if err != nil {
		return err
	}
	d.assigned.dataArrived(name)
	return nil
}

// DiscardVolume implements nodeservice.VolumeData.
func (d *Data) DiscardVolume(ctx context.Context, v *corev1.PersistentVolume) error {
	name := v.Name
	h, err := d.guard.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	if len(h.Pods) > 0 {
		return d.guard.used(name, h.Pods)
	}
	if d.assigned.home(name) {
		return apierr.Conflict("persistentvolumes", name, fmt.Errorf("node %s has its data", d.node))
	}
	return d.replicas.Discard(ctx, v, func() error { return dataError(name, d.local.Trash.Discard(name, d.guard.stamped(v, v))) })
}

// DeletedVolumes implements nodeservice.VolumeData.
func (d *Data) DeletedVolumes() (*corev1.PersistentVolumeList, error) {
	return d.deleted.get(d.readDeleted)
}

func (d *Data) readDeleted() (*corev1.PersistentVolumeList, error) {
	trash, err := d.local.Trash.List()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	orphans, err := d.guard.orphans()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	out := &corev1.PersistentVolumeList{
		TypeMeta: metav1.TypeMeta{Kind: "PersistentVolumeList", APIVersion: "v1"},
		Items:    []corev1.PersistentVolume{},
	}
	isIncomplete := func(stored local.Stored) bool { return stored.Incomplete } // such a replica must not be offered as data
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
	if stored.Capacity < v.Spec.Capacity.Storage().Value() { // the volume was deleted before the node had grown it
		v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(stored.Capacity, resource.BinarySI)}
	}
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, claims.DataSize, strconv.FormatInt(stored.Size, 10))
	v.Status.LastPhaseTransitionTime = &metav1.Time{Time: stored.Written}
	return v
}

// UndeleteVolume implements nodeservice.VolumeData.
func (d *Data) UndeleteVolume(ctx context.Context, name string) error {
	defer d.statusChanged.Send()
	undelete := func() error { return dataError(name, d.local.Trash.Undelete(name)) }
	if d.local.Has(name) { // Undelete replaces no data, so no pod has to be disturbed
		return undelete()
	}
	if err := d.replicas.Exclusive(ctx, name, undelete); err != nil {
		return err
	}
	d.assigned.dataArrived(name)
	return nil
}

// PurgeVolume implements nodeservice.VolumeData.
func (d *Data) PurgeVolume(name string) error {
	defer d.statusChanged.Send()
	return dataError(name, d.local.Trash.Purge(name))
}
