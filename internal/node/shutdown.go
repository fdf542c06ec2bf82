package node

import (
	"context"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/node/shutdown"
)

// lastReports limits how long Shutdown waits for the control plane to acknowledge the pods' final statuses.
const lastReports = 2 * time.Second

// Shutdown stops the containers of all pods because the machine is shutting down. Run must still
// be running. The pods stay assigned to the node, which starts them again after the reboot. The node then gives up its replicated
// volumes, for at most replicaworker.StepDownTimeout.
func (n *Node) Shutdown(ctx context.Context, cfg shutdown.Config) {
	defer n.stepDown(ctx)
	pods := n.pods.beginShutdown()
	n.statusChanged.Send()
	n.log.Info("the machine is shutting down; terminating the pods", "pods", len(pods), "within", cfg.Period)
	if shutdown.Run(ctx, cfg, pods) {
		n.log.Info("the pods have terminated")
	} else {
		n.log.Warn("some pods did not terminate in time")
	}
	ctx, cancel := context.WithTimeout(ctx, lastReports)
	defer cancel()
	poll := time.Tick(20 * time.Millisecond)
	for n.Link.Connected() && slices.ContainsFunc(n.Pods(), n.pending) {
		if !wake.Wait(ctx, nil, poll) {
			return
		}
	}
}

func (n *Node) stepDown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, replicaworker.StepDownTimeout)
	defer cancel()
	if err := n.Storage.Replicas.StepDown(ctx); err != nil {
		n.log.Error("step down replicated volumes failed", "err", err)
	}
}
