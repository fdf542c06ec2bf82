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

// look asks a node whether it has the data of a volume.
func (c *controller) look(
	ctx context.Context, node, volume string, timeout time.Duration,
) (volumedata.Presence, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return c.node(node).Look(ctx, volume)
}
