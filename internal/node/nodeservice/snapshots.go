package nodeservice

import (
	"context"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Snapshots serves the snapshots of the volumes on the node's disk.
type Snapshots struct{}

var errNoSnapshots = apierr.Unavailable("this node has no snapshots")

// TakeSnapshot implements wherryv1.NodeServer.
func (Snapshots) TakeSnapshot(context.Context, *wherryv1.TakeSnapshotRequest) (*wherryv1.TakeSnapshotResponse, error) {
	return nil, errNoSnapshots
}

// DeleteSnapshot implements wherryv1.NodeServer.
func (Snapshots) DeleteSnapshot(context.Context, *wherryv1.DeleteSnapshotRequest) (*wherryv1.DeleteSnapshotResponse, error) {
	return nil, errNoSnapshots
}

// ListSnapshots implements wherryv1.NodeServer.
func (Snapshots) ListSnapshots(*wherryv1.ListSnapshotsRequest, wherryv1.Node_ListSnapshotsServer) error {
	return errNoSnapshots
}

// RevertVolume implements wherryv1.NodeServer.
func (Snapshots) RevertVolume(context.Context, *wherryv1.RevertVolumeRequest) (*wherryv1.RevertVolumeResponse, error) {
	return nil, errNoSnapshots
}
