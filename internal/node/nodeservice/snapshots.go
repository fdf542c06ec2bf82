package nodeservice

import (
	"context"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// SnapshotData gives access to the snapshots on the node's disk. Package storage provides it, and volumedata.Client
// describes the calls.
type SnapshotData interface {
	TakeSnapshot(ctx context.Context, r volumedata.SnapshotRequest) (volumedata.Snapshot, error)
	DeleteSnapshot(ctx context.Context, handle string) error
	Snapshots() ([]volumedata.Snapshot, error)
	// OpenSnapshot is like VolumeData.OpenVolume for a snapshot.
	OpenSnapshot(handle string) (data io.WriterTo, how string, done func() error, err error)
	RevertVolume(ctx context.Context, v *corev1.PersistentVolume, snapshot, id string) error
}

// TakeSnapshot implements internalv1.NodeServer.
func (v Volumes) TakeSnapshot(ctx context.Context, r *internalv1.TakeSnapshotRequest) (*internalv1.TakeSnapshotResponse, error) {
	volume, err := decodeVolume(r.GetVolume())
	if err != nil {
		return nil, err
	}
	snapshot, err := v.Snapshots.TakeSnapshot(ctx, volumedata.SnapshotRequest{
		Handle:  r.GetHandle(),
		Volume:  volume,
		Pause:   time.Duration(r.GetPauseNanos()),
		Claimed: r.GetClaimedBytes(),
	})
	if err != nil {
		return nil, err
	}
	return &internalv1.TakeSnapshotResponse{Snapshot: snapshot.Proto()}, nil
}

// DeleteSnapshot implements internalv1.NodeServer.
func (v Volumes) DeleteSnapshot(ctx context.Context, r *internalv1.DeleteSnapshotRequest) (*internalv1.DeleteSnapshotResponse, error) {
	return &internalv1.DeleteSnapshotResponse{}, v.Snapshots.DeleteSnapshot(ctx, r.GetHandle())
}

// ListSnapshots implements internalv1.NodeServer.
func (v Volumes) ListSnapshots(_ *internalv1.ListSnapshotsRequest, stream internalv1.Node_ListSnapshotsServer) error {
	list, err := v.Snapshots.Snapshots()
	if err != nil {
		return err
	}
	for _, snapshot := range list {
		if err := stream.Send(&internalv1.ListSnapshotsResponse{Snapshot: snapshot.Proto()}); err != nil {
			return err
		}
	}
	return nil
}

// RevertVolume implements internalv1.NodeServer.
func (v Volumes) RevertVolume(ctx context.Context, r *internalv1.RevertVolumeRequest) (*internalv1.RevertVolumeResponse, error) {
	volume, err := decodeVolume(r.GetVolume())
	if err != nil {
		return nil, err
	}
	return &internalv1.RevertVolumeResponse{}, v.Snapshots.RevertVolume(ctx, volume, r.GetSnapshot(), r.GetId())
}
