package storage

import (
	"context"
	"errors"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// errOvertaken is the error for a backup that a transfer has overtaken.
var errOvertaken = errors.New("a restore, a rollback, an import or a move has begun during the backup: repeat the backup afterwards")

// MountVolume mounts a volume for a backup. Pods can use the volume meanwhile. ctx must be from ReadVolume. It fails if any
// transfer has begun since the leader read v, because the data may no longer be those that v describes.
func (d *Data) MountVolume(ctx context.Context, v *corev1.PersistentVolume) (*local.Tree, error) {
	h, err := d.guard.hold(ctx, v.Name)
	if err != nil {
		return nil, err
	}
	defer h.Release()
	if err := d.guard.checkOwner(v); err != nil {
		return nil, err
	}
	known, found := get[*corev1.PersistentVolume](d.assigned, "", v.Name)
	// A volume shows only its last transfer. So a transfer that has failed may hide an earlier transfer that has replaced the data.
	if found && claims.TransferOf(known).ID != claims.TransferOf(v).ID {
		return nil, errOvertaken
	}
	return d.local.Mounter.Mount(ctx, claims.Handle(v), claims.MountOptions(v))
}

// FillVolume gives a volume the files that write creates, and then moves its former data to the trash. It
// fails with a conflict while pods use the former data. A second call with the same origin does nothing,
// unless origin is empty.
func (d *Data) FillVolume(
	ctx context.Context, v *corev1.PersistentVolume, origin string, write func(*local.Tree) error,
) error {
	h, err := d.guard.hold(ctx, v.Name)
	if err != nil {
		return err
	}
	defer h.Release()
	if err := d.guard.checkOwner(v); err != nil {
		return err
	}
	handle := claims.Handle(v)
	if origin != "" && d.local.Images.Origin(handle) == origin {
		return nil
	}
	if d.local.Has(handle) && len(h.Pods) > 0 { // without data, pods are only waiting
		return d.guard.used(v.Name, h.Pods)
	}
	replaced, err := d.guard.replacedDescription(v)
	if err != nil {
		return err
	}
	err = d.replicas.Exclusive(ctx, handle, func() error {
		return d.local.Images.Fill(ctx, handle, v.Spec.Capacity.Storage().Value(), origin, replaced, d.arrivals.watch(handle, write))
	})
	if err != nil {
		return err
	}
	d.assigned.dataArrived(v.Name)
	return d.local.Images.Describe(handle, d.guard.described(v))
}

// tarMemory limits tar, in bytes.
const tarMemory = 512 << 20

// ImportVolume implements nodeservice.VolumeData.
func (d *Data) ImportVolume(
	ctx context.Context, name string, claim types.UID, transfer string, archive io.Reader,
) error {
	v := d.assigned.awaitVolume(ctx, name, func(v *corev1.PersistentVolume) bool { return claims.TransferOf(v).ID == transfer })
	if v == nil || !claims.TransferOf(v).Receives(transfer) {
		return importEnded(name)
	}
	if createsClaim := claims.TransferOf(v).Claim != nil; !createsClaim && !boundTo(v, claim) {
		return foreignVolume(name)
	}
	err := d.FillVolume(ctx, v, "", func(t *local.Tree) error {
		err := sandbox.Run(ctx, sandbox.Command{
			Program:  "tar",
			Args:     volumedata.TarArgs("--extract", sandbox.Data, "--ignore-zeros"),
			Volume:   sandbox.Volume{Device: t.Device()},
			Writable: true,
			Memory:   tarMemory,
			Stdin:    archive,
		})
		if err != nil {
			return err
		}
		if now, ok := get[*corev1.PersistentVolume](d.assigned, "", name); !ok || !claims.TransferOf(now).Receives(transfer) {
			return importEnded(name) // during the upload
		}
		return nil
	})
	exit, exited := errors.AsType[*sandbox.ExitError](err)
	switch {
	case err == nil, errors.Is(err, apierr.ErrConflict), errors.Is(err, apierr.ErrForbidden), errors.Is(err, apierr.ErrUnavailable):
		return err
	case exited && volumedata.TarOutOfSpace(exit.Stderr):
		return apierr.New(apierr.ErrInvalid, "the files do not fit into %s, which holds one file for each 16 KiB: use a larger claim",
			v.Spec.Capacity.Storage())
	}
	return apierr.New(apierr.ErrInvalid, "%w", err)
}

// importEnded returns the error for an upload that its volume is not waiting for.
func importEnded(volume string) error {
	return apierr.Conflict("persistentvolumes", volume,
		errors.New("the import was given up or replaced, or has not reached the node: repeat the command"))
}

// ExportVolume implements nodeservice.VolumeData.
func (d *Data) ExportVolume(
	ctx context.Context, name string, claim types.UID, pause time.Duration, archive io.Writer,
) (err error) {
	if d.assigned.awaitVolume(ctx, name, func(v *corev1.PersistentVolume) bool { return boundTo(v, claim) }) == nil {
		return foreignVolume(name)
	}
	ctx, stop, err := d.read(ctx, name)
	if err != nil {
		return err
	}
	defer stop()
	f, how, done, err := d.openImage(ctx, name, pause)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, done()) }()
	var t *local.Tree
	switch how {
	case volumedata.Damaged:
		return apierr.New(apierr.ErrInvalid, "the volume's file system is damaged (noded's log has the details): "+
			"`wherry restore` restores a backup, and keeps the damaged data in the trash")
	case local.Unused:
		t, err = d.local.Mounter.Mount(ctx, name, nil)
	default:
		t, err = local.MountImage(f)
	}
	if err != nil {
		return err
	}
	defer t.Close()
	return sandbox.Run(ctx, sandbox.Command{Program: "tar", Args: volumedata.TarArgs("--create", sandbox.Data, "."),
		Volume: sandbox.Volume{Device: t.Device()}, Memory: tarMemory, Stdout: archive})
}
