package nodeservice

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// VolumeData gives access to the data of the volumes on the node's disk. Package storage provides it.
type VolumeData interface {
	// OpenVolume returns a copy of a volume's data, and how it was made. It fails if pods use the volume,
	// unless they may be paused.
	OpenVolume(ctx context.Context, name string, pause time.Duration) (data io.WriterTo, how string, done func() error, err error)
	// WriteVolume creates a volume of a size from such a copy.
	WriteVolume(ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader) error
	// DiscardVolume moves data to the trash that belong to no volume of this node.
	DiscardVolume(ctx context.Context, v *corev1.PersistentVolume) error
	// DeletedVolumes lists the volumes in the trash, and data without a volume. The list must not be modified.
	DeletedVolumes() (*corev1.PersistentVolumeList, error)
	// Copies lists all volumes and snapshots on the disk. The list must not be modified.
	Copies() ([]points.Report, error)
	// UndeleteVolume restores a volume from the trash.
	UndeleteVolume(ctx context.Context, name string) error
	// PurgeVolume removes a volume from the trash for good.
	PurgeVolume(name string) error
	// MeasureVolume returns the fields of internalv1.MeasureVolumeResponse.
	MeasureVolume(name string) (data, arrived int64, err error)
	// ImportVolume replaces a volume's files by the files of a tar archive, and ExportVolume writes such an archive.
	// Both refuse a volume that is not bound to the claim, unless the import creates the claim. transfer is the
	// ID of the import.
	ImportVolume(ctx context.Context, name string, claim types.UID, transfer string, archive io.Reader) error
	ExportVolume(ctx context.Context, name string, claim types.UID, pause time.Duration, archive io.Writer) error
}

// Volumes serves the data of the volumes and snapshots on the node's disk. volumedata.Client is its client.
type Volumes struct {
	Data      VolumeData
	Snapshots SnapshotData
	// Directories is nil on a node without backups.
	Directories *inplace.Directories
}

// ReadVolume implements internalv1.NodeServer.
func (v Volumes) ReadVolume(r *internalv1.ReadVolumeRequest, stream internalv1.Node_ReadVolumeServer) error {
	data, how, done, err := v.open(stream.Context(), r)
	if err != nil {
		return err
	}
	if r.GetValidateOnly() {
		if err := done(); err != nil {
			return err
		}
		return stream.Send(&internalv1.ReadVolumeResponse{Consistency: how})
	}
	send := func(b []byte) error {
		_, err := volumedata.UnlessStalled(func() ([]byte, error) { return nil, stream.Send(&internalv1.ReadVolumeResponse{Data: b}) })
		return err
	}
	err = stream.Send(&internalv1.ReadVolumeResponse{Consistency: how})
	if err == nil {
		_, err = data.WriteTo(bytestream.Writer(send))
	}
	return errors.Join(err, done())
}

// open returns the data of the volume or the snapshot that a request names.
func (v Volumes) open(ctx context.Context, r *internalv1.ReadVolumeRequest) (io.WriterTo, string, func() error, error) {
	switch {
	case r.GetSnapshot() == "":
		return v.Data.OpenVolume(ctx, r.GetName(), time.Duration(r.GetPauseNanos()))
	case r.GetName() != "":
		return nil, "", nil, apierr.BadRequest("name and snapshot: set only one of these fields")
	default:
		return v.Snapshots.OpenSnapshot(r.GetSnapshot())
	}
}

// ListCopies implements internalv1.NodeServer.
func (v Volumes) ListCopies(_ *internalv1.ListCopiesRequest, stream internalv1.Node_ListCopiesServer) error {
	list, err := v.Data.Copies()
	if err != nil {
		return err
	}
	for _, report := range append(withinShares(list, describeCopy), v.formerDirectories()...) {
		if err := stream.Send(volumedata.CopyProto(report)); err != nil {
			return err
		}
	}
	return nil
}

func describeCopy(r points.Report) listEntry {
	return listEntry{
		namespace: claims.ParseStamp(r.Stamp).Namespace,
		bytes:     proto.Size(volumedata.CopyProto(r)),
		isTrash:   r.Form == points.Trash,
	}
}

// WriteVolume implements internalv1.NodeServer.
func (v Volumes) WriteVolume(stream internalv1.Node_WriteVolumeServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	volume, err := decodeVolume(first.GetVolume())
	if err != nil {
		return err
	}
	size := first.GetSizeBytes()
	if size <= 0 {
		return apierr.BadRequest("size_bytes %d: must be positive", size)
	}
	next := bytestream.Payloads(stream.Recv)
	data := bytestream.NewReader(func() ([]byte, error) { return volumedata.UnlessStalled(next) })
	if err := v.Data.WriteVolume(stream.Context(), volume, size, data); err != nil {
		return err
	}
	return stream.SendAndClose(&internalv1.WriteVolumeResponse{})
}

// DiscardVolume implements internalv1.NodeServer.
func (v Volumes) DiscardVolume(ctx context.Context, r *internalv1.DiscardVolumeRequest) (*internalv1.DiscardVolumeResponse, error) {
	volume, err := decodeVolume(r.GetVolume())
	if err != nil {
		return nil, err
	}
	return &internalv1.DiscardVolumeResponse{}, v.Data.DiscardVolume(ctx, volume)
}

// ListDeletedVolumes implements internalv1.NodeServer.
func (v Volumes) ListDeletedVolumes(_ *internalv1.ListDeletedVolumesRequest, stream internalv1.Node_ListDeletedVolumesServer) error {
	list, err := v.Data.DeletedVolumes()
	if err != nil {
		return err
	}
	for _, deleted := range withinShares(withoutExcessTemplates(list.Items), describeDeleted) {
		volume, err := api.ToAny(&deleted)
		if err != nil {
			return err
		}
		if err := stream.Send(&internalv1.ListDeletedVolumesResponse{Volume: volume}); err != nil {
			return err
		}
	}
	return nil
}

func describeDeleted(v corev1.PersistentVolume) listEntry {
	return listEntry{namespace: namespaceOf(&v), bytes: v.Size(), isTrash: v.DeletionTimestamp != nil}
}

// namespaceOf returns the namespace of a volume's claim, or "".
func namespaceOf(v *corev1.PersistentVolume) string {
	if v.Spec.ClaimRef == nil {
		return ""
	}
	return v.Spec.ClaimRef.Namespace
}

// templatesPerNamespace is the bytes that the templates of a namespace's claims may take in the list of deleted volumes. The
// control plane refuses the whole list if it is too long.
const templatesPerNamespace = 4 << 20

// withoutExcessTemplates returns a list without the templates beyond each namespace's share, beginning with the oldest volumes. Such a
// volume can still be restored, but its claim then has no labels and annotations.
func withoutExcessTemplates(deleted []corev1.PersistentVolume) []corev1.PersistentVolume {
	deleted = slices.Clone(deleted)
	sizes := map[string]int{}
	for i, v := range slices.Backward(deleted) {
		namespace := namespaceOf(&v)
		sizes[namespace] += len(v.Annotations[claims.TemplateAnnotation])
		if sizes[namespace] > templatesPerNamespace {
			deleted[i].Annotations = maps.Clone(v.Annotations)
			delete(deleted[i].Annotations, claims.TemplateAnnotation)
		}
	}
	return deleted
}

// UndeleteVolume implements internalv1.NodeServer.
func (v Volumes) UndeleteVolume(ctx context.Context, r *internalv1.UndeleteVolumeRequest) (*internalv1.UndeleteVolumeResponse, error) {
	return &internalv1.UndeleteVolumeResponse{}, v.Data.UndeleteVolume(ctx, r.GetName())
}

// PurgeVolume implements internalv1.NodeServer.
func (v Volumes) PurgeVolume(_ context.Context, r *internalv1.PurgeVolumeRequest) (*internalv1.PurgeVolumeResponse, error) {
	return &internalv1.PurgeVolumeResponse{}, v.Data.PurgeVolume(r.GetName())
}

// MeasureVolume implements internalv1.NodeServer.
func (v Volumes) MeasureVolume(_ context.Context, r *internalv1.MeasureVolumeRequest) (*internalv1.MeasureVolumeResponse, error) {
	data, arrived, err := v.Data.MeasureVolume(r.GetName())
	return &internalv1.MeasureVolumeResponse{DataBytes: data, ArrivedBytes: arrived}, err
}

// ImportFiles implements internalv1.NodeServer.
func (v Volumes) ImportFiles(stream internalv1.Node_ImportFilesServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	next := bytestream.Payloads(stream.Recv)
	archive := bytestream.NewReader(func() ([]byte, error) { return volumedata.UnlessStalled(next) })
	claim := types.UID(first.GetClaimUid())
	if err := v.Data.ImportVolume(stream.Context(), first.GetName(), claim, first.GetTransfer(), archive); err != nil {
		return err
	}
	return stream.SendAndClose(&internalv1.ImportFilesResponse{})
}

// ExportFiles implements internalv1.NodeServer.
func (v Volumes) ExportFiles(r *internalv1.ExportFilesRequest, stream internalv1.Node_ExportFilesServer) error {
	archive := bytestream.Writer(func(b []byte) error {
		_, err := volumedata.UnlessStalled(func() ([]byte, error) { return nil, stream.Send(&internalv1.ExportFilesResponse{Data: b}) })
		return err
	})
	return v.Data.ExportVolume(stream.Context(), r.GetName(), types.UID(r.GetClaimUid()), time.Duration(r.GetPauseNanos()), archive)
}

func decodeVolume(a *anypb.Any) (*corev1.PersistentVolume, error) {
	volume := &corev1.PersistentVolume{}
	if err := api.FromAny(a, volume); err != nil {
		return nil, apierr.BadRequest("volume: %v", err)
	}
	return volume, nil
}
