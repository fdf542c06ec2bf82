package volumedata

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// Disks returns the client of a node, or why the caller may not read the node's data.
type Disks func(node string) (Client, error)

// Look implements transfers.Nodes.
func (open Disks) Look(ctx context.Context, node, volume string) error {
	data, err := open(node)
	if err != nil {
		return err
	}
	switch found, err := data.Look(ctx, volume); {
	case err != nil:
		return apierr.Unavailable("%s", err.Error()) // no other kind may pass for an answer about the data
	case found == Absent:
		return fmt.Errorf("node %s: %w", node, apierr.NotFound("persistentvolumes", volume))
	case found == Busy:
		return apierr.Conflict("persistentvolumes", volume, errors.New("its data are in use"))
	}
	return nil
}

// Deleted implements transfers.Nodes.
func (open Disks) Deleted(ctx context.Context, node string) ([]corev1.PersistentVolume, error) {
	data, err := open(node)
	if err != nil {
		return nil, err
	}
	list, err := data.Deleted(ctx)
	if err != nil {
		err = apierr.Unavailable("%s", err.Error()) // a node must not end the whole list by answering Forbidden
	}
	return list, err
}

// Measure returns the space that a volume's data would take in the trash, and the bytes that a restore has written so far.
func (open Disks) Measure(ctx context.Context, node, volume string) (data, arrived int64, err error) {
	c, err := open(node)
	if err != nil {
		return 0, 0, err
	}
	resp, err := c.Node.MeasureVolume(ctx, &internalv1.MeasureVolumeRequest{Name: volume})
	return max(resp.GetDataBytes(), 0), max(resp.GetArrivedBytes(), 0), c.failed(err)
}

// maxObstacle limits hostdirs.State.Obstacle, in bytes.
const maxObstacle = 500

// Inspect says whether a restore could replace a directory once the pods with the given UIDs have stopped.
func (open Disks) Inspect(ctx context.Context, d hostdirs.Directory, stoppedPods []string) (hostdirs.State, error) {
	resp, err := open.inspect(ctx, d.Node, &internalv1.InspectDirectoryRequest{Path: d.Path, StoppedPods: stoppedPods})
	return hostdirs.State{
		HasData:  resp.GetHasData(),
		Mount:    resp.GetMount(),
		Room:     max(resp.GetRoomBytes(), 0),
		Obstacle: messages.ShortenBytes(resp.GetObstacle(), maxObstacle),
	}, err
}

// Arrived returns the bytes that the restore of a directory has written so far.
func (open Disks) Arrived(ctx context.Context, d hostdirs.Directory) (int64, error) {
	resp, err := open.inspect(ctx, d.Node, &internalv1.InspectDirectoryRequest{Path: d.Path, ProgressOnly: true})
	return max(resp.GetArrivedBytes(), 0), err
}

func (open Disks) inspect(
	ctx context.Context, node string, r *internalv1.InspectDirectoryRequest,
) (*internalv1.InspectDirectoryResponse, error) {
	c, err := open(node)
	if err != nil {
		return nil, err
	}
	resp, err := c.Node.InspectDirectory(ctx, r)
	return resp, c.failed(err)
}
