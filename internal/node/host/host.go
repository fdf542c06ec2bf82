// Package host opens the mechanisms through which noded changes its machine, and removes what a stopped noded has left there.
package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/firewalld"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/runtime/runc"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
)

// Host holds everything through which noded changes its machine. Only one process at a time can
// open it.
type Host struct {
	Images      *images.Store
	Runtime     *runc.Runtime
	Network     *network.Network
	Services    *svcproxy.Proxy
	Policies    *netpolicy.Rules
	Announce    *announce.Announcer
	ReplicaLink *replicalink.Link
	Volumes     *volumes.Store
	Local       *local.Driver
	CSI         *csi.Drivers
	Devices     *devices.Manager
}

// Open opens the host and takes over what an earlier process left.
func Open(ctx context.Context, c nodeconfig.Config, metrics *prometheus.Registry, log *slog.Logger) (h *Host, err error) {
	h = &Host{}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.Close())
		}
	}()
	if err := createDirs(c); err != nil {
		return h, err
	}
	// Open the image store first: its lock makes a second noded fail before it changes anything.
	if h.Images, err = openImages(c); errors.Is(err, unix.EWOULDBLOCK) {
		return h, fmt.Errorf("noded already runs on this machine with data-dir %s: see `systemctl status noded`, and stop it first",
			c.DataDir)
	} else if err != nil {
		return h, err
	}
	limits, err := c.Limits()
	if err != nil {
		return h, err
	}
	h.Runtime, err = runc.Open(ctx, runc.Config{
		StateDir: c.RuntimeDir(), RunDir: filepath.Join(c.RunDir, "pods"), CgroupRoot: c.CgroupRoot,
		Podshim: c.Podshim, Podrun: c.Podrun, Memory: limits.Memory, Pids: limits.PIDs, SandboxPids: limits.PodPIDs, Log: log,
		Metrics: metrics,
	})
	if err != nil {
		return h, fmt.Errorf("open the runtime: %w", err)
	}
	h.Network, err = network.Open(ctx, network.Options{RunDir: filepath.Join(c.RunDir, "netns"), SystemBus: firewalld.SystemBus, Log: log})
	if err != nil {
		return h, fmt.Errorf("open the pod network: %w", err)
	}
	if h.Services, err = svcproxy.Open(ctx, svcproxy.Options{}); err != nil {
		return h, fmt.Errorf("open the service rules: %w", err)
	}
	if h.Policies, err = netpolicy.Open(""); err != nil {
		return h, fmt.Errorf("open the rules of network policies: %w", err)
	}
	if h.Announce, err = announce.Open("", log); err != nil {
		return h, fmt.Errorf("open the addresses of services: %w", err)
	}
	if h.ReplicaLink, err = replicalink.Open(""); err != nil {
		return h, fmt.Errorf("open the link for replicated volumes: %w", err)
	}
	if h.Local, err = openLocal(c); err != nil {
		return h, err
	}
	if err := volumes.Share(c.KubeletDir); err != nil {
		return h, err
	}
	for _, dir := range []string{"plugins", "plugins_registry", "pods"} { // drivers mount them from the host
		if err := os.MkdirAll(beneath.Join(c.KubeletDir, dir), 0o750); err != nil {
			return h, err
		}
	}
	h.CSI = csi.New()
	options := VolumeOptions(c, h.Local, h.CSI)
	options.Log = log
	if h.Volumes, err = volumes.Open(options); err != nil {
		return h, err
	}
	h.Devices, err = devices.Open(c.DeviceManager(log))
	return h, err
}

func openLocal(c nodeconfig.Config) (*local.Driver, error) {
	options, err := c.LocalVolumes()
	if err != nil {
		return nil, err
	}
	return local.Open(options)
}

// VolumeOptions returns the options of the store of the pods' volumes, with all drivers.
func VolumeOptions(c nodeconfig.Config, own *local.Driver, drivers *csi.Drivers) volumes.Options {
	exports := nfs.New()
	return volumes.Options{
		Loops: local.LoopGuard{},
		Dir:   c.EmptyDirs(), Mounts: c.KubeletDir, RunDir: filepath.Join(c.RunDir, "volumes"), ShowEmptyDirs: true,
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

// Close closes the parts in reverse order. Pods, links and rules stay.
func (h *Host) Close() (err error) {
	if h.CSI != nil {
		err = errors.Join(err, h.CSI.Close())
	}
	if h.ReplicaLink != nil {
		err = errors.Join(err, h.ReplicaLink.Close())
	}
	if h.Announce != nil {
		err = errors.Join(err, h.Announce.Close())
	}
	if h.Policies != nil {
		err = errors.Join(err, h.Policies.Close())
	}
	if h.Services != nil {
		err = errors.Join(err, h.Services.Close())
	}
	if h.Network != nil {
		err = errors.Join(err, h.Network.Close())
	}
	if h.Runtime != nil {
		err = errors.Join(err, h.Runtime.Close())
	}
	if h.Images != nil {
		err = errors.Join(err, h.Images.Close())
	}
	return err
}

func openImages(c nodeconfig.Config) (*images.Store, error) {
	boot, err := shim.BootID()
	if err != nil {
		return nil, fmt.Errorf("read the boot ID: %w", err)
	}
	cfg, err := c.ImageStore(boot)
	if err != nil {
		return nil, err
	}
	s, err := images.Open(cfg)
	if err != nil {
		return nil, fmt.Errorf("open the image store: %w", err)
	}
	return s, nil
}

// createDirs creates noded's directories. Only root may enter data-dir, also if it has existed before, because images and containers
// have setuid programs there.
func createDirs(c nodeconfig.Config) error {
	for _, dir := range []string{c.DataDir, c.RunDir, c.LogDir, c.PodsDir()} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("create %s: %w", dir, err)
		}
	}
	info, err := os.Stat(c.DataDir)
	if err != nil || info.Mode().Perm() == 0o700 { // chmod would fail on a read-only disk
		return err
	}
	if err := os.Chmod(c.DataDir, 0o700); err != nil {
		return fmt.Errorf("close data-dir to other users: %w; choose a directory on a file system with permissions", err)
	}
	return nil
}
