package node

import (
	"context"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/shutdown"
)

// lastReports limits how long Shutdown waits for the control plane to acknowledge the pods' final statuses.
const lastReports = 2 * time.Second

// Shutdown stops the containers of all pods because the machine is shutting down. Run must still
// be running. The pods stay assigned to the node, which starts them again after the reboot.
func (n *Node) Shutdown(ctx context.Context, cfg shutdown.Config) {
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
