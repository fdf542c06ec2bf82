package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	kubeversion "github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/node"
	"github.com/wherry-project/wherry/internal/node/backupworker"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/disk"
	"github.com/wherry-project/wherry/internal/node/kubelethttp"
	"github.com/wherry-project/wherry/internal/node/nodeservice"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/node/shutdown"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/runtime/runc"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// stderrPath names the file to which noded logs.
const stderrPath = "/proc/self/fd/2"

// maxMessage limits the size of a session's messages; deltas are split at 1 MiB.
const maxMessage = 8 << 20

// run runs the daemon until ctx ends, and then closes everything in reverse order. Pods keep
// running.
func run(ctx context.Context, c config) (err error) {
	debug.SetGCPercent(40) // trade CPU time for a smaller heap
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
	log := telemetry.NewLogger(os.Stderr, level)
	member, id, err := loadIdentity(c)
	if err != nil {
		return err
	}
	addresses, ok := daemon.Await(ctx, notify, log, "an address", c.addresses)
	if !ok {
		return nil
	}
	known := &members{file: c.membershipFile(), log: log, member: member}
	metrics := newMetrics(id)
	parts, closeParts, err := open(ctx, c, id, known, metrics, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeParts()) }()
	upstreams, err := c.upstreams()
	if err != nil {
		return err
	}
	cgroups, err := stats.Open()
	if err != nil {
		return err
	}
	system := map[string]string{statsapi.SystemContainerPods: runc.PodsCgroup(c.CgroupRoot)}
	if own := cgroups.Own(); own != "" {
		system[statsapi.SystemContainerKubelet] = own
	}
	watched, err := c.eviction()
	if err != nil {
		return err
	}
	if watched.Meter, err = stats.OpenMeter(); err != nil {
		return err
	}
	initial, err := registration.Parse(c.NodeLabels, c.NodeTaints)
	if err != nil {
		return err
	}
	leaveTimeout, err := c.leaveTimeout()
	if err != nil {
		return err
	}
	restartDelay, err := c.maxRestartDelay()
	if err != nil {
		return err
	}
	endedLogs, err := c.endedLogs()
	if err != nil {
		return err
	}
	inside := kubelethttp.NewInside()
	parts.Cgroups = cgroups
	parts.Machine = stats.Machine
	parts.Inside = inside.Dial
	n := node.New(node.Config{
		Name: c.Name, Version: kubeversion.String(version), Addresses: addresses, Members: member.Members, Seeds: known.seeds,
		DataDir: c.DataDir, LogDir: c.LogDir, KubeletDir: c.KubeletDir, ResolvConf: c.ResolvConf, Hosts: "/etc/hosts", Upstreams: upstreams,
		RunDir: filepath.Join(c.RunDir, "status"), MaxPods: c.MaxPods, Parallel: parallel(), Eviction: watched, Initial: initial,
		SystemCgroups: system, MaxRestartDelay: restartDelay, LeaveTimeout: leaveTimeout, EndedLogs: endedLogs,
		ReplicasDir: c.replicasDir(),
	}, parts)
	end, err := c.shutdown()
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
		Node: c.Name, Local: parts.Local, Volumes: n.Storage.Data, Pods: n.Pods, Exec: n.Service.RunHook,
		Background: c.background, Log: log,
		CacheDir: filepath.Join(c.VolumeDir, ".backup-cache"), HooksDir: filepath.Join(c.RunDir, "hooks"),
	}
	n.Service.Backups = nodeservice.NewBackups(jobs.RunJob)
	self := diagnostics.Self{Daemon: diagnostics.Noded, Version: version, Settings: c, Stderr: stderrPath}
	n.Service.Diagnostics.Reader = diagnostics.NewReader(self)
	running := []daemon.Part{
		daemon.Debug(filepath.Join(c.RunDir, "noded-debug.sock"), nil),
		// The grace period lets the node finish removing a pod: the kernel may need 10 s to kill the pod's processes, and
		// 10 s more for its shim.
		{Name: "node", Run: n.Run, Grace: 25 * time.Second},
		{Name: "plug-ins", Run: n.ServePlugins},
		notify.Watchdog(log, n.Ping),
		{Name: "backups", Run: jobs.Run, Grace: 15 * time.Second},
		daemon.Ready("backup calls", n.Service.Backups.Run),
		httpsPort(c, id, n, parts, inside, log),
		daemon.Ready("conntrack", func(ctx context.Context) error { return sizeConntrack(ctx, c.ConntrackMax, log) }),
		daemon.Ready("certificate", func(ctx context.Context) error {
			return renewCertificate(ctx, c.Name, addresses, id, n, metrics, log)
		}),
	}
	if c.AdvertiseAddress == "" {
		running = append(running, daemon.Ready("address", func(ctx context.Context) error {
			return daemon.StayAt(ctx, addresses[0], c.ownAddress)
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
	c config, id *pki.KeyPair, n *node.Node, parts node.Parts, inside *kubelethttp.Inside, log *slog.Logger,
) daemon.Part {
	cfg := kubelethttp.Config{
		Node: c.Name, Reviewer: n.Link.API, Address: ":10250", TLS: id.ServerConfig(), Healthy: n.Healthy,
		Metrics: telemetry.Handler(parts.Metrics), Probes: telemetry.Handler(parts.Probes), Pods: n.Pods, Usage: n.Meter,
		Services: func(ctx context.Context) (any, error) { return parts.Proxy.Routes(ctx) },
		Logs:     n.Service.ContainerLogs, Volumes: n.Storage.Data, NetCheck: n.Net.NetCheck, LogDir: "/var/log", Inside: inside,
		Running: n.RunningPods, Settings: c.kubeletConfiguration, Stderr: stderrPath, Log: log,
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
	ctx context.Context, c config, id *pki.KeyPair, known *members, m *metrics, log *slog.Logger,
) (p node.Parts, closeAll func() error, err error) {
	h, err := openHost(ctx, c, m.registry, log)
	if err != nil {
		return p, nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.close())
		}
	}()
	p = node.Parts{
		Runtime: h.runtime, Network: h.network, Proxy: h.services, Policies: h.policies, Announce: h.announce, MACs: h.network.MACs,
		Images: h.images, Volumes: h.volumes, Local: h.local, CSI: h.csi, Devices: h.devices, Log: log,
		Metrics: m.registry, Probes: prometheus.NewRegistry(), LimitMemory: h.runtime.LimitMemory, ReplicaLink: h.link,
		Dial: func(address string) (*grpc.ClientConn, error) {
			if err := checkRevoked(c, id, log); err != nil {
				return nil, err
			}
			return dial(address, id, known, m.count)
		}, Adopt: id.Adopt, Removed: known.remove, Refused: known.refused, Revoked: checkRevoked(c, id, log) != nil,
	}
	p.Disk = disk.New(disk.Config{DataDir: c.DataDir, LogDir: c.LogDir, VolumeDir: c.VolumeDir, Log: log})
	secret, err := os.ReadFile(filepath.Join(c.identityDir(), pki.KeyFile))
	if err != nil {
		return p, nil, fmt.Errorf("read the node's key: %w", err)
	}
	if p.Tokens, err = checkpoint.Open(filepath.Join(c.DataDir, "tokens"), secret); err != nil {
		return p, nil, err
	}
	p.Checkpoint, err = checkpoint.Open(filepath.Join(c.DataDir, "checkpoint"), secret)
	return p, h.close, err
}

func openImages(c config) (*images.Store, error) {
	boot, err := shim.BootID()
	if err != nil {
		return nil, fmt.Errorf("read the boot ID: %w", err)
	}
	cfg := images.Config{Dir: c.imageDir(), BootID: boot, Registries: map[string]images.Registry{}}
	cfg.Builtin = map[string]images.Builtin{routing.Image: {
		Program: c.ingressd, Entrypoint: "/" + routing.Name, User: "65532:65532",
		CABundles: []string{ // of Debian, Fedora, openSUSE and Alpine
			"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem",
		},
	}}
	for host, r := range c.Registries {
		if err := r.addTo(&cfg, host); err != nil {
			return nil, fmt.Errorf("registries.%s: %w", host, err)
		}
	}
	s, err := images.Open(cfg)
	if err != nil {
		return nil, fmt.Errorf("open the image store: %w", err)
	}
	return s, nil
}

// dial returns a connection to a control plane member that uses the node's identity.
func dial(address string, id *pki.KeyPair, known *members, interceptors ...grpc.UnaryClientInterceptor) (*grpc.ClientConn, error) {
	accept := func(p pki.Peer) error {
		if p.Former { // the old CA's key may have leaked
			return fmt.Errorf("%w: that CA was replaced", pki.ErrNotOurs)
		}
		return known.accept(p, address)
	}
	return grpc.NewClient(address,
		grpc.WithTransportCredentials(credentials.NewTLS(id.ClientConfig(accept))), grpc.WithContextDialer(outbound.DialTCP),
		grpc.WithUnaryInterceptor(apierr.ClientUnary), grpc.WithStreamInterceptor(apierr.ClientStream),
		grpc.WithChainUnaryInterceptor(interceptors...), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 10 * time.Second}))
}

// renewCertificate renews the node's certificate before it expires, and immediately if the
// certificate does not contain the node's current address.
func renewCertificate(
	ctx context.Context, name string, addresses []netip.Addr, id *pki.KeyPair, n *node.Node, m *metrics, log *slog.Logger,
) error {
	ask := func(ctx context.Context) ([]byte, error) { return renew(ctx, name, addresses, id, n) }
	failed := func(err error) {
		m.renewalFailed()
		log.Warn("renew certificate failed", "err", err)
	}
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	missing := func(a netip.Addr) bool { return id.Leaf().VerifyHostname(a.String()) != nil }
	for first := true; slices.ContainsFunc(addresses, missing); first = false {
		cert, err := ask(ctx)
		if err == nil {
			err = id.Replace(cert)
		}
		if err == nil {
			break // a member on this machine has the address in its own certificate
		}
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		if !first { // the first attempt usually precedes the session
			failed(err)
		}
	}
	return id.RenewCertificate(ctx, ask, failed)
}

// renewTimeout limits one attempt to renew the certificate.
const renewTimeout = 20 * time.Second

// renew asks the control plane for a new certificate.
func renew(ctx context.Context, name string, addresses []netip.Addr, id *pki.KeyPair, n *node.Node) ([]byte, error) {
	csr, err := id.CSR([]string{name}, addresses)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	return n.Link.API.Renew(ctx, csr)
}
