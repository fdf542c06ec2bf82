package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/runtime/runc"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
)

// host holds everything through which noded changes its machine. Only one process at a time can
// open it.
type host struct {
	images   *images.Store
	runtime  *runc.Runtime
	network  *network.Network
	services *svcproxy.Proxy
	policies *netpolicy.Rules
	announce *announce.Announcer
	link     *replicalink.Link
	volumes  *volumes.Store
	local    *local.Driver
	csi      *csi.Drivers
	devices  *devices.Manager
}

// openHost opens the host and takes over what an earlier process left.
func openHost(ctx context.Context, c config, metrics *prometheus.Registry, log *slog.Logger) (h *host, err error) {
	h = &host{}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.close())
		}
	}()
	for _, dir := range []string{c.DataDir, c.RunDir, c.LogDir, filepath.Join(c.DataDir, "pods")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return h, fmt.Errorf("create %s: %w", dir, err)
		}
	}
	// Open the image store first: its lock makes a second noded fail before it changes anything.
	if h.images, err = openImages(c); errors.Is(err, unix.EWOULDBLOCK) {
		return h, fmt.Errorf("noded already runs on this machine with data-dir %s: see `systemctl status noded`, and stop it first",
			c.DataDir)
	} else if err != nil {
		return h, err
	}
	limits, err := c.limits()
	if err != nil {
		return h, err
	}
	h.runtime, err = runc.Open(ctx, runc.Config{
		StateDir: c.runtimeDir(), RunDir: filepath.Join(c.RunDir, "pods"), CgroupRoot: c.CgroupRoot,
		Podshim: c.Podshim, Podrun: c.Podrun, Memory: limits.memory, Pids: limits.pids, SandboxPids: limits.podPIDs, Log: log,
		Metrics: metrics,
	})
	if err != nil {
		return h, fmt.Errorf("open the runtime: %w", err)
	}
	if h.network, err = network.Open(ctx, network.Options{RunDir: filepath.Join(c.RunDir, "netns"), Log: log}); err != nil {
		return h, fmt.Errorf("open the pod network: %w", err)
	}
	if h.services, err = svcproxy.Open(ctx, svcproxy.Options{}); err != nil {
		return h, fmt.Errorf("open the service rules: %w", err)
	}
	if h.policies, err = netpolicy.Open(""); err != nil {
		return h, fmt.Errorf("open the rules of network policies: %w", err)
	}
	if h.announce, err = announce.Open("", log); err != nil {
		return h, fmt.Errorf("open the addresses of services: %w", err)
	}
	if h.link, err = replicalink.Open(""); err != nil {
		return h, fmt.Errorf("open the link for replicated volumes: %w", err)
	}
	if h.local, err = c.localVolumes(); err != nil {
		return h, err
	}
	if err := volumes.Share(c.KubeletDir); err != nil {
		return h, err
	}
	for _, dir := range []string{"plugins", "plugins_registry", "pods"} { // drivers mount them from the host
		if err := os.MkdirAll(filepath.Join(c.KubeletDir, dir), 0o750); err != nil {
			return h, err
		}
	}
	h.csi = csi.New()
	options := volumeOptions(c, h.local, h.csi)
	options.Log = log
	if h.volumes, err = volumes.Open(options); err != nil {
		return h, err
	}
	h.devices, err = devices.Open(deviceConfig(c, log))
	return h, err
}

func volumeOptions(c config, own *local.Driver, drivers *csi.Drivers) volumes.Options {
	exports := nfs.New()
	return volumes.Options{
		Loops: local.LoopGuard{},
		Dir:   c.emptyDirs(), Mounts: c.KubeletDir, RunDir: filepath.Join(c.RunDir, "volumes"), ShowEmptyDirs: true,
		Driver: func(name string) (volumes.Driver, error) {
			switch name {
			case local.Name:
				return own, nil
			case local.PathsName:
				return local.Paths{}, nil
			case nfs.Name:
				return exports, nil
			}
			return drivers, nil
		},
	}
}

func deviceConfig(c config, log *slog.Logger) devices.Config {
	return devices.Config{
		Dir: filepath.Join(c.KubeletDir, "device-plugins"), Log: log,
		File: filepath.Join(c.DataDir, "devices.json"), Copy: filepath.Join(c.RunDir, "devices.json"),
		Files: c.Devices, CDIDirs: []string{"/etc/cdi", "/var/run/cdi"},
	}
}

// close closes the parts in reverse order. Pods, links and rules stay.
func (h *host) close() (err error) {
	if h.csi != nil {
		err = errors.Join(err, h.csi.Close())
	}
	if h.link != nil {
		err = errors.Join(err, h.link.Close())
	}
	if h.announce != nil {
		err = errors.Join(err, h.announce.Close())
	}
	if h.policies != nil {
		err = errors.Join(err, h.policies.Close())
	}
	if h.services != nil {
		err = errors.Join(err, h.services.Close())
	}
	if h.network != nil {
		err = errors.Join(err, h.network.Close())
	}
	if h.runtime != nil {
		err = errors.Join(err, h.runtime.Close())
	}
	if h.images != nil {
		err = errors.Join(err, h.images.Close())
	}
	return err
}
