package node

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/nodeservice"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

// newService connects the service that the members call to the node's parts. The caller of New adds the
// backups and the diagnostics.
func (n *Node) newService() nodeservice.Service {
	return nodeservice.Service{
		Streams: nodeservice.Streams{
			Runtime:        n.parts.Runtime,
			Info:           n.info,
			StartForClient: n.pods.startForClient,
			Pods:           n.Pods,
			LogDir:         n.cfg.LogDir,
			Ended:          n.endedLogs,
			Inside:         n.parts.Inside,
		},
		Meters: nodeservice.Meters{Sampler: n.sampler, Meter: n.Meter},
		Images: nodeservice.Images{
			Node:    n.cfg.Name,
			Store:   n.parts.Images,
			Imports: n.imports,
			Pods:    n.Pods,
			Secret: func(namespace, name string) (*corev1.Secret, bool) {
				return get[*corev1.Secret](n.cache, namespace, name)
			},
			Changed: n.statusChanged,
			Log:     n.log,
		},
		Volumes: nodeservice.Volumes{Data: n.Storage.Data, Snapshots: n.Storage.Snapshots, Directories: n.parts.Directories},
	}
}

// info asks a pod's worker about a container.
func (n *Node) info(ctx context.Context, uid, container string) (podworker.Info, error) {
	w := n.pods.worker(uid)
	if w == nil {
		return podworker.Info{}, apierr.New(apierr.ErrNotFound, "pod %s is not on node %s", uid, n.cfg.Name)
	}
	return w.Info(ctx, container)
}
