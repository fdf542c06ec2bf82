package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	kubeversion "github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/node"
	"github.com/wherry-project/wherry/internal/node/backupworker"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/disk"
	"github.com/wherry-project/wherry/internal/node/host"
	"github.com/wherry-project/wherry/internal/node/kubelethttp"
	"github.com/wherry-project/wherry/internal/node/membership"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/node/nodeservice"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/node/shutdown"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/runtime/runc"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// stderrPath names the file to which noded logs.
const stderrPath = "/proc/self/fd/2"

// run runs the daemon until ctx ends, and then closes everything in reverse order. Pods keep
// running.
func run(ctx context.Context, c nodeconfig.Config) (err error) {
	if os.Getenv("GOGC") == "" {
		go daemon.TuneHeap(ctx, daemon.HeapConfig{Percent: 40, Headroom: 8 << 20, Every: 5 * time.Second, Rest: 2 << 20})
	}
	// Users other than root read what noded and its shims create for pods: /etc/hosts, cgroups, directories of hostPath
	// volumes. Private files have explicit modes.
	syscall.Umask(0o022)
	notify, err := daemon.NewNotifier()
	if err != nil {
		return err
	}
	level, err := telemetry.ParseLevel(c.LogLevel)
	if err != nil {
		return fmt.Errorf("log-level: %w", err)
	}
	log, faultList := faults.Collect(telemetry.NewLogger(os.Stderr, level))
	known, id, err := membership.Load(c, log)
	if err != nil {
		return err
	}
	addresses, ok := daemon.Await(ctx, notify, log, "an address", c.Addresses)
	if !ok {
		return nil
	}
	if err := daemon.RememberAddress(c.DataDir, addresses...); err != nil { // a full disk must not stop the node
		log.Warn("record address failed", "err", err)
	}
	registry := telemetry.NewRegistry("noded", version)
	implemented := kubeversion.Info(version)
	telemetry.KubernetesVersion(registry, implemented.Major, implemented.Minor, implemented.GitVersion)
	metrics := membership.NewMetrics(registry, id)
	parts, closeParts, err := open(ctx, c, id, known, registry, metrics, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeParts()) }()
	if err := id.Publish(filepath.Join(c.RunDir, pki.PublishedFile)); err != nil { // it tells `wherry compose` where it runs
		log.Warn("publish certificate failed", "err", err)
	}
	cfg, err := c.Node()
	if err != nil {
		return err
	}
	cfg.Version = kubeversion.String(version)
	cfg.Addresses = addresses
	cfg.Members = known.Addresses()
	cfg.Seeds = known.Seeds
	cgroups, err := stats.Open()
	if err != nil {
		return err
	}
	cfg.SystemCgroups = map[string]string{statsapi.SystemContainerPods: runc.PodsCgroup(c.CgroupRoot)}
	if own := cgroups.Own(); own != "" {
		cfg.SystemCgroups[statsapi.SystemContainerKubelet] = own
	}
	if cfg.Eviction.Meter, err = stats.OpenMeter(); err != nil {
		return err
	}
	inside := kubelethttp.NewInside()
	parts.Faults = faultList
	parts.Cgroups = cgroups
	parts.Machine = stats.Machine
	parts.Inside = inside.Dial
	parts.Directories = &inplace.Directories{
		RecordDir: filepath.Join(c.DataDir, "directories"),
		Reserved:  []string{c.DataDir, c.VolumeDir, c.RunDir, c.LogDir, c.KubeletDir},
		KeepFor:   claims.KeepDeleted,
	}
	n := node.New(cfg, parts)
	parts.Directories.PodsApart = n.PodsApart
	end, err := c.Shutdown()
	if err != nil {
		return err
	}
	up := func() {
		if err := notify.Ready(); err != nil {
			log.Warn("sd_notify failed", "err", err)
		}
		log.Info("noded started", "node", c.Name, "version", version, "data-dir", c.DataDir, "kubelet-dir", c.KubeletDir)
	}
	jobs := &backupworker.Worker{
		Directories: parts.Directories, Pause: parts.Runtime.PauseSandbox, Fenced: n.Fenced,
		Node: c.Name, Local: parts.Local, Volumes: n.Storage.Data, Pods: n.Pods, Exec: n.Service.RunHook,
		Background: func(pid int) error { return host.MoveToBackground(c.CgroupRoot, pid) }, Log: log,
		CacheDir: filepath.Join(c.VolumeDir, ".backup-cache"), HooksDir: filepath.Join(c.RunDir, "hooks"),
	}
	n.Service.Backups = nodeservice.NewBackups(jobs.RunJob)
	self := diagnostics.Self{Daemon: diagnostics.Noded, Version: version, Settings: c, Stderr: stderrPath}
	n.Service.Diagnostics.Reader = diagnostics.NewReader(self)
	renewer := membership.Renewer{Name: c.Name, Addresses: addresses, ID: id, Sign: n.Link.API.Renew, Metrics: metrics, Log: log}
	running := []daemon.Part{
		daemon.Debug(filepath.Join(c.RunDir, "noded-debug.sock"), nil),
		daemon.Ready("faults", func(ctx context.Context) error {
			return faultList.Publish(ctx, filepath.Join(c.RunDir, faults.File), log)
		}),
		// The grace period lets the node finish removing a pod: the kernel may need 10 s to kill the pod's processes, and
		// 10 s more for its shim.
		{Name: "node", Run: n.Run, Grace: 25 * time.Second},
		{Name: "plug-ins", Run: n.ServePlugins},
		notify.Watchdog(log, n.Ping),
		{Name: "backups", Run: jobs.Run, Grace: 15 * time.Second},
		daemon.Ready("backup calls", n.Service.Backups.Run),
		httpsPort(c, id, n, parts, inside, log),
		daemon.Ready("kernel limits", func(ctx context.Context) error { return host.SizeKernel(ctx, c.ConntrackMax, log) }),
		daemon.Ready("certificate", renewer.Run),
	}
	if c.JournalLogs {
		running = append(running, daemon.Ready("journal", func(ctx context.Context) error { return host.WatchJournal(ctx, log) }))
	}
	if c.AdvertiseAddress == "" {
		running = append(running, daemon.Ready("address", func(ctx context.Context) error {
			return daemon.StayAt(ctx, addresses[0], c.OwnAddress)
		}))
	}
	err = daemon.Run(ctx, log, up, append(running, atShutdown(notify, log, end, n.Shutdown))...)
	if serr := notify.Stopping(); serr != nil {
		log.Warn("sd_notify failed", "err", serr)
	}
	return err
}

// atShutdown stops the pods when the machine shuts down. It is the last part and therefore the
// first to be stopped, while the other parts still run.
func atShutdown(notify *daemon.Notifier, log *slog.Logger, cfg shutdown.Config, end func(context.Context, shutdown.Config)) daemon.Part {
	limit := cfg.Period + replicaworker.StepDownTimeout
	return daemon.Part{Name: "pods' end", Grace: limit + 2*daemon.Grace, Run: func(ctx context.Context, ready func()) error {
		ready()
		<-ctx.Done()
		ctx = context.WithoutCancel(ctx)
		if cfg.Period == 0 || !notify.ShuttingDown(ctx, log) {
			return nil
		}
		if err := notify.Extend(limit+3*daemon.Grace, "the machine is shutting down; terminating the pods"); err != nil {
			log.Warn("sd_notify failed", "err", err)
		}
		end(ctx, cfg)
		return nil
	}}
}

// httpsPort returns the part that serves health, metrics and stats.
func httpsPort(
	c nodeconfig.Config, id *pki.KeyPair, n *node.Node, parts node.Parts, inside *kubelethttp.Inside, log *slog.Logger,
) daemon.Part {
	cfg := kubelethttp.Config{
		Node: c.Name, Reviewer: n.Link.API, Address: ":10250", TLS: id.ServerConfig(), Healthy: n.Healthy,
		Metrics: telemetry.Handler(parts.Metrics), Probes: telemetry.Handler(parts.Probes), Pods: n.Pods, Usage: n.Meter,
		Services: func(ctx context.Context) (any, error) { return parts.Proxy.Routes(ctx) },
		Logs:     n.Service.ContainerLogs, NetCheck: n.Net.NetCheck, LogDir: "/var/log", Inside: inside,
		Running: n.RunningPods, Settings: c.KubeletConfiguration, Stderr: stderrPath, Log: log,
	}
	if c.JournalQueries {
		cfg.Journalctl = "journalctl"
	}
	return daemon.Part{Name: "HTTPS port", Run: func(ctx context.Context, ready func()) error {
		return kubelethttp.Run(ctx, cfg, ready)
	}}
}

// open opens the node's components.
func open(
	ctx context.Context, c nodeconfig.Config, id *pki.KeyPair, known *membership.Members,
	registry *prometheus.Registry, m *membership.Metrics, log *slog.Logger,
) (p node.Parts, closeAll func() error, err error) {
	h, err := host.Open(ctx, c, registry, log)
	if err != nil {
		return p, nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.Close())
		}
	}()
	p = node.Parts{
		Runtime: h.Runtime, Network: h.Network, Proxy: h.Services, Policies: h.Policies, Announce: h.Announce, MACs: h.Network.MACs,
		Images: h.Images, Volumes: h.Volumes, Local: h.Local, CSI: h.CSI, Devices: h.Devices, Log: log,
		Metrics: registry, Probes: prometheus.NewRegistry(), LimitMemory: h.Runtime.LimitMemory, ReplicaLink: h.ReplicaLink,
		Dial: func(address string) (*grpc.ClientConn, error) {
			if err := membership.CheckRevoked(c, id, log); err != nil {
				return nil, err
			}
			return membership.Dial(address, id, known, m.Count)
		}, Adopt: id.Adopt, Removed: known.Remove, Refused: known.Refused, Revoked: membership.CheckRevoked(c, id, log) != nil,
	}
	p.Disk = disk.New(disk.Config{DataDir: c.DataDir, LogDir: c.LogDir, VolumeDir: c.VolumeDir, Log: log})
	secret, err := os.ReadFile(filepath.Join(c.IdentityDir(), pki.KeyFile))
	if err != nil {
		return p, nil, fmt.Errorf("read the node's key: %w", err)
	}
	if p.Tokens, err = checkpoint.Open(filepath.Join(c.DataDir, "tokens"), secret); err != nil {
		return p, nil, err
	}
	p.Checkpoint, err = checkpoint.Open(filepath.Join(c.DataDir, "checkpoint"), secret)
	return p, h.Close, err
}
