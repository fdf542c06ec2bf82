package nodeconfig

import (
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"runtime"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/node"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/shutdown"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Node returns the fields of the node's configuration that depend only on the settings. Its Eviction has no Meter.
func (c *Config) Node() (node.Config, error) {
	cfg := node.Config{
		Name:        c.Name,
		DataDir:     c.DataDir,
		LogDir:      c.LogDir,
		JournalLogs: c.JournalLogs,
		KubeletDir:  c.KubeletDir,
		RunDir:      filepath.Join(c.RunDir, "status"),
		ReplicasDir: c.ReplicasDir(),
		ResolvConf:  c.ResolvConf,
		Hosts:       "/etc/hosts",
		MaxPods:     c.MaxPods,
		Parallel:    parallel(),
	}
	var err error
	if cfg.Upstreams, err = c.upstreams(); err != nil {
		return node.Config{}, err
	}
	if cfg.Eviction, err = c.eviction(); err != nil {
		return node.Config{}, err
	}
	if cfg.Initial, err = registration.Parse(c.NodeLabels, c.NodeTaints); err != nil {
		return node.Config{}, err
	}
	if cfg.LeaveTimeout, err = c.leaveTimeout(); err != nil {
		return node.Config{}, err
	}
	if cfg.MaxRestartDelay, err = c.maxRestartDelay(); err != nil {
		return node.Config{}, err
	}
	if cfg.EndedLogs, err = c.endedLogs(); err != nil {
		return node.Config{}, err
	}
	return cfg, nil
}

// parallel returns how many containers may start at once. More would only compete for the CPUs.
func parallel() int { return max(4, runtime.NumCPU()) }

// upstreams returns the resolvers in dns-upstream.
func (c *Config) upstreams() ([]netip.AddrPort, error) {
	var out []netip.AddrPort
	for _, s := range c.DNSUpstream {
		if a, err := netip.ParseAddr(s); err == nil {
			out = append(out, netip.AddrPortFrom(a, 53))
			continue
		}
		ap, err := netip.ParseAddrPort(s)
		if err != nil {
			return nil, fmt.Errorf("dns-upstream %q: must be ADDRESS or ADDRESS:PORT", s)
		}
		out = append(out, ap)
	}
	return out, nil
}

// Shutdown returns the settings for a shutdown of the machine.
func (c *Config) Shutdown() (shutdown.Config, error) {
	period, err := time.ParseDuration(c.ShutdownGracePeriod)
	if err != nil || period < 0 {
		return shutdown.Config{}, fmt.Errorf("shutdown-grace-period %q: must be a duration such as 60s", c.ShutdownGracePeriod)
	}
	if c.ShutdownGracePeriodCriticalPods == "" {
		return shutdown.Config{Period: period, Critical: min(10*time.Second, period/2)}, nil
	}
	critical, err := time.ParseDuration(c.ShutdownGracePeriodCriticalPods)
	if err != nil || critical < 0 || critical > period {
		return shutdown.Config{}, fmt.Errorf(
			"shutdown-grace-period-critical-pods %q: must be a duration such as 10s, at most shutdown-grace-period (%v)",
			c.ShutdownGracePeriodCriticalPods, period)
	}
	return shutdown.Config{Period: period, Critical: critical}, nil
}

// LocalVolumes returns the options of the driver of the class local.
func (c *Config) LocalVolumes() (local.Options, error) {
	size, err := c.trashSize()
	if err != nil {
		return local.Options{}, err
	}
	timeout, err := c.replicaTimeout()
	if err != nil {
		return local.Options{}, err
	}
	return local.Options{
		Dir: filepath.Clean(c.VolumeDir), Record: filepath.Join(c.DataDir, "volume-dir.json"), RunDir: c.RunDir,
		TrashFor: claims.KeepDeleted, TrashSize: size, FreePercent: eviction.MinFreeDisk, MarginPercent: eviction.ClaimMargin,
		ProtectFor: claims.ProtectFor, Disposable: claims.DescribesDisposable, Owner: claims.DescribedNamespace,
		DeviceMapper: true, DRBD: drbd.Module{Timeout: timeout},
	}, nil
}

func (c *Config) trashSize() (int64, error) {
	q, err := resource.ParseQuantity(c.VolumeTrashSize)
	if err != nil || q.Sign() < 0 {
		return 0, fmt.Errorf("volume-trash-size %q: must be a size such as 50Gi, or 0", c.VolumeTrashSize)
	}
	return q.Value(), nil
}

func (c *Config) replicaTimeout() (time.Duration, error) {
	d, err := time.ParseDuration(c.ReplicaTimeout)
	if err != nil || d < time.Second || d > 30*time.Second {
		return 0, fmt.Errorf("replica-timeout %q: must be a duration of 1s to 30s, such as 2s", c.ReplicaTimeout)
	}
	return d, nil
}

// DeviceManager returns the configuration of the manager of devices.
func (c *Config) DeviceManager(log *slog.Logger) devices.Config {
	return devices.Config{
		Dir: filepath.Join(c.KubeletDir, "device-plugins"), Log: log,
		File: filepath.Join(c.DataDir, "devices.json"), Copy: filepath.Join(c.RunDir, "devices.json"),
		Files: c.Devices, CDIDirs: []string{"/etc/cdi", "/var/run/cdi"},
	}
}

// ImageStore returns the configuration of the image store. It reads the files that the registries name.
func (c *Config) ImageStore(bootID string) (images.Config, error) {
	cfg := images.Config{Dir: c.imageDir(), BootID: bootID, Registries: map[string]images.Registry{}}
	cfg.Builtin = map[string]images.Builtin{routing.Image: {
		Program: c.ingressd, Entrypoint: "/" + routing.Name, User: "65532:65532",
		CABundles: []string{ // of Debian, Fedora, openSUSE and Alpine
			"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem",
		},
	}}
	for host, r := range c.Registries {
		if err := r.addTo(&cfg, host); err != nil {
			return images.Config{}, fmt.Errorf("registries.%s: %w", host, err)
		}
	}
	return cfg, nil
}
