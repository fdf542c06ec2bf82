package node

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/node/plugins"
)

// ServePlugins serves the node's plug-ins until ctx ends.
func (n *Node) ServePlugins(ctx context.Context, ready func()) error {
	ready()
	var group sync.WaitGroup
	group.Go(func() { n.Storage.Drivers.Run(ctx) })
	group.Go(func() { repeat(ctx, n.log, "register plug-ins", n.registerPlugins) })
	group.Go(func() { repeat(ctx, n.log, "serve device plug-ins", n.parts.Devices.Run) })
	group.Go(func() { repeat(ctx, n.log, "watch device files", n.parts.Devices.WatchFiles) })
	group.Go(func() { n.dra.upkeep.Run(ctx) })
	group.Wait()
	n.dra.drivers.Close()
	return nil
}

// registerPlugins registers CSI drivers, DRA drivers and device plug-ins.
func (n *Node) registerPlugins(ctx context.Context) error {
	return plugins.Watch(ctx, filepath.Join(n.cfg.KubeletDir, "plugins_registry"), map[string]plugins.Handler{
		registerapi.CSIPlugin:    n.parts.CSI,
		registerapi.DRAPlugin:    n.dra.drivers,
		registerapi.DevicePlugin: n.parts.Devices,
	}, n.log)
}

// repeat restarts run with exponential back-off until ctx ends.
func repeat(ctx context.Context, log *slog.Logger, what string, run func(context.Context) error) {
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	for {
		err := run(ctx)
		if ctx.Err() != nil {
			return
		}
		log.Error(what+" failed", "err", err)
		if retry.Wait(ctx) != nil {
			return
		}
	}
}
