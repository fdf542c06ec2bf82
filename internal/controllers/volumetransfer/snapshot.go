package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// snapshotData returns the data that a transfer reads. Their content stays until the transfer has ended.
func snapshotData(s *store.Snapshot, o observation) (snapshots.Data, error) {
	content, err := snapshots.GetContent(s, o.transfer.Content)
	if errors.Is(err, apierr.ErrNotFound) {
		return snapshots.Data{}, errors.New("the snapshot was deleted")
	}
	if err != nil {
		return snapshots.Data{}, err
	}
	return snapshots.ContentData(content)
}

// cloneSnapshot gives a new volume the data of a snapshot, from any node.
func (c *controller) cloneSnapshot(ctx context.Context, s *store.Snapshot, o observation) error {
	data, err := snapshotData(s, o)
	if err != nil {
		return fmt.Errorf("restore the snapshot in dataSource: %w", err)
	}
	if err := data.Fits(o.volume); err != nil {
		return finalError{fmt.Errorf("restore the snapshot in dataSource: %w", err)}
	}
	open := func(ctx context.Context) (io.ReadCloser, error) { return c.node(data.Node).ReadSnapshot(ctx, data.ID) }
	err = c.copy(ctx, o.volume, origin{data.Node, open})
	if err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
		return fmt.Errorf("restore the snapshot in dataSource: %w", err)
	}
	return nil
}

// stepReverting waits for the volume to be unused, and for the snapshot's node to be the primary of a replicated volume.
func stepReverting(o observation) plan {
	if p, used := awaitPods(o); used {
		return p
	}
	if to := o.transfer.To; o.replicated() && to != "" && to != o.replication.Primary {
		return steer(o)
	}
	return plan{action: revert, retryWithin: evictionRetry}
}

// revert has the node replace a volume's data by those of a snapshot. The node does so only once for a transfer.
func (c *controller) revert(ctx context.Context, s *store.Snapshot, o observation) error {
	data, err := snapshotData(s, o)
	if err == nil {
		err = data.CheckRevert(o.volume)
	}
	if err != nil {
		return finalError{err}
	}
	if home := claims.Home(o.volume); home != data.Node {
		return finalError{fmt.Errorf("the snapshot is on node %s, but the volume is on node %s", data.Node, home)}
	}
	nodes := nodePair{data.Node, data.Node}
	acquired := c.reverts.acquire(nodes)
	if !acquired {
		return errWaiting
	}
	defer c.reverts.release(nodes)
	err = c.whileWanted(ctx, o.volume, func(ctx context.Context) error {
		return c.node(data.Node).Revert(ctx, o.volume, data.ID, o.transfer.ID)
	})
	if errors.Is(err, apierr.ErrConflict) && len(o.pods) == 0 { // a backup, or the last pod's mount
		return errWaiting
	}
	return finalIfRefused(err)
}
