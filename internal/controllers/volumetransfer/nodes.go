package volumetransfer

import (
	"context"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

// callTimeout limits a call to a node that transfers no data.
const callTimeout = 2 * time.Minute

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	Client(node string) internalv1.NodeClient
}

// disk gives access to the volumes of one node. volumedata.Client provides it.
type disk interface {
	Look(ctx context.Context, volume string) (volumedata.Presence, error)
	Read(ctx context.Context, volume string, pause time.Duration) (io.ReadCloser, string, error)
	Write(ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader) error
	ReadSnapshot(ctx context.Context, handle string) (io.ReadCloser, error)
	Revert(ctx context.Context, v *corev1.PersistentVolume, snapshot, id string) error
	Discard(ctx context.Context, v *corev1.PersistentVolume) error
	Deleted(ctx context.Context) ([]corev1.PersistentVolume, error)
	Undelete(ctx context.Context, volume string) error
}

func disksOf(nodes Nodes) func(string) disk {
	return func(name string) disk { return volumedata.Client{Name: name, Node: nodes.Client(name)} }
}

// call makes calls to a node that transfer no data. It returns errWaiting if too many workers are waiting for that node.
func (c *controller) call(ctx context.Context, node string, timeout time.Duration, do func(context.Context, disk) error) error {
	if !c.calls.acquire(nodePair{node, node}) {
		return errWaiting
	}
	defer c.calls.release(nodePair{node, node})
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return do(ctx, c.node(node))
}

// look asks a node whether it has the data of a volume. It can return errWaiting.
func (c *controller) look(ctx context.Context, node, volume string, timeout time.Duration) (found volumedata.Presence, err error) {
	err = c.call(ctx, node, timeout, func(ctx context.Context, d disk) error {
		found, err = d.Look(ctx, volume)
		return err
	})
	return found, err
}
