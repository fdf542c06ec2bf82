package fakedisks

import (
	"cmp"
	"context"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// ReadVolume implements internalv1.NodeClient. It sends no data.
func (d *Disk) ReadVolume(
	ctx context.Context, r *internalv1.ReadVolumeRequest, _ ...grpc.CallOption,
) (internalv1.Node_ReadVolumeClient, error) {
	if err := d.reach(ctx); err != nil {
		return nil, err
	}
	if _, has := d.Volumes[r.GetName()]; !has {
		return nil, apierr.NotFound("persistentvolumes", r.GetName())
	}
	return &stream[internalv1.ReadVolumeResponse]{left: []*internalv1.ReadVolumeResponse{{}}}, nil
}

// MeasureVolume implements internalv1.NodeClient.
func (d *Disk) MeasureVolume(
	ctx context.Context, r *internalv1.MeasureVolumeRequest, _ ...grpc.CallOption,
) (*internalv1.MeasureVolumeResponse, error) {
	return &internalv1.MeasureVolumeResponse{DataBytes: d.Volumes[r.GetName()]}, d.reach(ctx)
}

// ListDeletedVolumes implements internalv1.NodeClient.
func (d *Disk) ListDeletedVolumes(
	ctx context.Context, _ *internalv1.ListDeletedVolumesRequest, _ ...grpc.CallOption,
) (internalv1.Node_ListDeletedVolumesClient, error) {
	answers := &stream[internalv1.ListDeletedVolumesResponse]{}
	for _, v := range d.Deleted {
		encoded, err := api.ToAny(v)
		if err != nil {
			return nil, err
		}
		answers.left = append(answers.left, &internalv1.ListDeletedVolumesResponse{Volume: encoded})
	}
	return answers, d.reach(ctx)
}

// InspectDirectory implements internalv1.NodeClient. Unknown paths are missing, on a file system with 1 GiB of room.
func (d *Disk) InspectDirectory(
	ctx context.Context, r *internalv1.InspectDirectoryRequest, _ ...grpc.CallOption,
) (*internalv1.InspectDirectoryResponse, error) {
	return cmp.Or(d.Directories[r.GetPath()], &internalv1.InspectDirectoryResponse{Mount: "/", RoomBytes: 1 << 30}), d.reach(ctx)
}
