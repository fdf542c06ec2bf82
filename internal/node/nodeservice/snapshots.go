package nodeservice

import (
	"context"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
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

// TakeSnapshot implements wherryv1.NodeServer.
func (v Volumes) TakeSnapshot(ctx context.Context, r *wherryv1.TakeSnapshotRequest) (*wherryv1.TakeSnapshotResponse, error) {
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
	return &wherryv1.TakeSnapshotResponse{Snapshot: snapshot.Proto()}, nil
}

// DeleteSnapshot implements wherryv1.NodeServer.
func (v Volumes) DeleteSnapshot(ctx context.Context, r *wherryv1.DeleteSnapshotRequest) (*wherryv1.DeleteSnapshotResponse, error) {
	return &wherryv1.DeleteSnapshotResponse{}, v.Snapshots.DeleteSnapshot(ctx, r.GetHandle())
}

// ListSnapshots implements wherryv1.NodeServer.
func (v Volumes) ListSnapshots(_ *wherryv1.ListSnapshotsRequest, stream wherryv1.Node_ListSnapshotsServer) error {
	list, err := v.Snapshots.Snapshots()
	if err != nil {
		return err
	}
	for _, snapshot := range list {
		if err := stream.Send(&wherryv1.ListSnapshotsResponse{Snapshot: snapshot.Proto()}); err != nil {
			return err
		}
	}
	return nil
}

// RevertVolume implements wherryv1.NodeServer.
func (v Volumes) RevertVolume(ctx context.Context, r *wherryv1.RevertVolumeRequest) (*wherryv1.RevertVolumeResponse, error) {
	volume, err := decodeVolume(r.GetVolume())
	if err != nil {
		return nil, err
	}
	return &wherryv1.RevertVolumeResponse{}, v.Snapshots.RevertVolume(ctx, volume, r.GetSnapshot(), r.GetId())
}
