// Package node combines the parts of a node: the session to the control plane, a worker per pod, the network
// (netsync), the persistent volumes (storage), and the checkpoint from which the node can start without the control
// plane.
//
// Node, netsync.Syncer and storage.Storage each have a lock. Node calls the other two while it holds its lock; they
// call Node only while they hold no lock.
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/registration"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/disk"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/imagesync"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/nodeservice"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/node/usage"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/apparmor"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// Config identifies the node and says where it stores its files.
type Config struct {
	Name    string
	Version string
	// Addresses are the advertised addresses, at most one per IP family.
	Addresses []netip.Addr
	// Initial holds the labels and taints with which the Node is created.
	Initial registration.Initial
	// Members lists the control plane members that are known at start, as host:port.
	Members []string
	// Seeds returns further addresses at which to look for members, see nodelink.Config.
	Seeds func() []string
	// DataDir holds the pods' directories and the checkpoint; LogDir holds the pods' logs.
	DataDir, LogDir string
	// RunDir is a directory in memory, for what a full disk does not accept. It may be empty.
	RunDir string
	// KubeletDir is where plug-ins register: the kubelet's /var/lib/kubelet.
	KubeletDir string
	// ResolvConf and Hosts are the paths of the machine's resolv.conf and hosts file.
	ResolvConf, Hosts string
	// Upstreams are the resolvers for names outside the cluster. The default is the name servers in ResolvConf.
	Upstreams []netip.AddrPort
	MaxPods   int
	// MaxRestartDelay caps the back-off of containers; 0 means 5 minutes.
	MaxRestartDelay time.Duration
	// LeaveTimeout limits the time in which a terminating pod leaves its services; 0 means 5 seconds.
	LeaveTimeout time.Duration
	// Eviction says which resources to watch. If it is nil, the node is never under pressure, and pods may take all memory.
	Eviction *eviction.Options
	// Parallel limits how many containers start at the same time.
	Parallel int
	// SystemCgroups has the cgroups of noded and of all pods, under their names in /stats/summary.
	SystemCgroups map[string]string
	// DNSPort is the port of the node's DNS server; 0 means 53.
	DNSPort uint16
}

// Volumes manages the pods' volumes.
type Volumes interface {
	podworker.Volumes
	storage.Volumes
	List() ([]string, error)
}

// Parts are the components that a Node uses. The caller opens and closes them.
type Parts struct {
	Runtime  runtime.Runtime
	Network  netsync.Network
	Proxy    netsync.Proxy
	Policies netsync.Policies
	Announce netsync.Announcer
	// LimitMemory changes the memory limit of all pods together. Only a node with Config.Eviction needs it.
	LimitMemory func(bytes int64) error
	// MACs returns the MAC addresses of the links with the node's addresses; it may be nil.
	MACs    func([]netip.Addr) ([]string, error)
	Images  *images.Store
	Volumes Volumes
	// Local is the built-in volume driver.
	Local *local.Driver
	// CSI holds the registered CSI drivers; nil disables CSI.
	CSI        *csi.Drivers
	Devices    *devices.Manager
	Checkpoint *checkpoint.Store
	// Disk notices when the node cannot write; it may be nil.
	Disk *disk.Watch
	// Tokens stores the pods' tokens and certificates; nil keeps them in memory only.
	Tokens *checkpoint.Store
	// Cgroups and Machine measure the resource usage of containers and of the machine.
	Cgroups Cgroups
	Machine func() (stats.Usage, error)
	// Metrics and Probes receive the metrics of /metrics and /metrics/probes; they may be nil.
	Metrics, Probes *prometheus.Registry
	// Inside connects to noded's own HTTP server; it may be nil.
	Inside func(ctx context.Context) (net.Conn, error)
	// Dial connects to a control plane member with the node's identity.
	Dial func(address string) (*grpc.ClientConn, error)
	// Adopt is called with the cluster's CAs; it may be nil.
	Adopt func(cas []byte) error
	// Removed and Refused keep the node away from members that were removed from the cluster, see
	// nodelink.Config; they may be nil.
	Removed func(keys []string)
	Refused func(stream context.Context) error
	Log     *slog.Logger
}

// Node runs one node of the cluster.
type Node struct {
	// Link is the session to the control plane.
	Link *nodelink.Link
	// Net maintains the pod network, service rules, network policies and DNS.
	Net *netsync.Syncer
	// Storage maintains the persistent volumes.
	Storage *storage.Storage
	// Meter reports the resource usage of the node and its pods.
	Meter *usage.Meter
	// Service answers the members' calls. Set its Backups before Run.
	Service nodeservice.Service

	cfg     Config
	parts   Parts
	log     *slog.Logger
	events  *events.Recorder
	shared  *podworker.Node
	tokens  *tokens
	metrics metrics
	monitor *eviction.Monitor // nil without Config.Eviction
	sampler *usage.Sampler
	imports *imagesync.Syncer

	mu           sync.Mutex
	cluster      nodelink.Cluster
	joined       bool // cluster is set
	removed      bool // the node was removed from the cluster
	members      []string
	revision     uint64
	objects      assignment.Objects
	pods         map[string]*corev1.Pod       // the pods in objects, by UID
	statuses     map[string]*corev1.PodStatus // the workers' latest reports, by UID
	unsaved      map[api.Key]bool             // the objects that changed since the last checkpoint; nil means all
	workers      map[string]*worker
	found        map[string]*runtime.Sandbox // left by an earlier noded; no worker yet
	synced       bool                        // the control plane has sent a full update
	ready        bool                        // the pod network is ready
	shuttingDown bool                        // the machine is shutting down: no pod is started
	diskProblem  disk.Problem                // why the node cannot write
	running      context.Context             //nolint:containedctx // ends the workers, which are started as pods are assigned

	saveChanged wake.Signal
	nodeChanged wake.Signal
	diskChanged wake.Signal
	sweepNow    wake.Signal
	group       sync.WaitGroup
}

// New returns a node that is not running yet.
func New(cfg Config, parts Parts) *Node {
	n := &Node{
		cfg: cfg, parts: parts, log: parts.Log, members: cfg.Members, objects: assignment.Objects{},
		pods: map[string]*corev1.Pod{}, statuses: map[string]*corev1.PodStatus{}, workers: map[string]*worker{},
		found:       map[string]*runtime.Sandbox{},
		saveChanged: wake.New(), nodeChanged: wake.New(), diskChanged: wake.New(), sweepNow: wake.New(),
	}
	n.imports = imagesync.New(imagesync.Config{
		Node:      cfg.Name,
		Store:     parts.Images,
		Sandboxes: n.sandboxList,
		Pods:      n.Pods,
		Changed:   n.nodeChanged,
		Log:       parts.Log,
	})
	n.Link = nodelink.New(nodelink.Config{
		Node: cfg.Name, BootID: bootID(), Members: cfg.Members, Seeds: cfg.Seeds, Dial: parts.Dial,
		Adopt: parts.Adopt, Removed: parts.Removed, Refused: parts.Refused, Describe: n.describe, Handler: n, Log: parts.Log,
		TokenKey:   func(id string) { n.tokens.signedBy(id) },
		Applied:    func() (uint64, string) { return n.Net.Applied() },
		FullClaims: func() []*wherryv1.ClaimUsage { return n.Meter.FullClaims() },
		Service:    &n.Service,
	})
	if parts.Images != nil {
		parts.Images.FollowCluster(n.registries)
		parts.Images.SetPeers(n.Link)
	}
	n.events = events.New(n.Link, nil, "kubelet", cfg.Name, parts.Log)
	n.tokens = newTokens(n.Link.RequestToken, parts.Tokens)
	n.Net = netsync.New(netsync.Config{
		Node: cfg.Name, Addresses: cfg.Addresses, Members: cfg.Members,
		ResolvConf: cfg.ResolvConf, Upstreams: cfg.Upstreams, DNSPort: cfg.DNSPort,
		Network: parts.Network, Proxy: parts.Proxy, Policies: parts.Policies, Announce: parts.Announce,
		Link: n.Link, Events: n.events, Object: n.object, Ready: n.networkReady, StatusChanged: n.nodeChanged, Log: parts.Log,
		Metrics: parts.Metrics,
	})
	n.Storage = storage.New(storage.Config{
		Node: cfg.Name, Volumes: parts.Volumes, Local: parts.Local, CSI: parts.CSI,
		Link: n.Link, Events: n.events, Refresh: n.refresh, StatusChanged: n.nodeChanged, Log: parts.Log,
	})
	workers := podworker.NewMetrics(parts.Metrics)
	n.shared = &podworker.Node{
		Name: cfg.Name, Addresses: cfg.Addresses, Dir: filepath.Join(cfg.DataDir, "pods"), LogDir: cfg.LogDir, RunDir: cfg.RunDir,
		Runtime: workers.Runtime(parts.Runtime), Network: n.Net, Images: parts.Images, Volumes: workers.Volumes(parts.Volumes),
		Devices: parts.Devices, Metrics: workers, Probes: podworker.NewProbeMetrics(parts.Probes),
		Slots: podworker.NewSlots(max(cfg.Parallel, 1)), Report: n.report, Pending: n.pending,
		Cgroups: parts.Cgroups, MaxRestartDelay: cfg.MaxRestartDelay, LeaveTimeout: cfg.LeaveTimeout,
		Cluster: clusterFacts{n.Net, n}, Token: n.tokens.get, LeaveServices: n.leaveServices, Log: parts.Log,
		Certificates: podCertificates{n, n.Link.RequestCertificate},
		Event:        func(p *corev1.Pod, kind, reason, message string) { n.events.Event(p, kind, reason, message) },
	}
	n.shared.NoUserNamespaces = checkUserNamespaces(line("/proc/sys/kernel/osrelease"), line("/proc/sys/user/max_user_namespaces"))
	if host := apparmor.Find(); host != nil {
		n.shared.AppArmor = host
	}
	n.metrics = n.newMetrics(parts.Metrics)
	n.sampler = n.newSampler()
	n.Meter = n.newMeter()
	n.Service = n.newService()
	n.monitor = n.newMonitor()
	return n
}

// Run runs the node until ctx ends; the containers keep running after that. Run calls ready once it has taken over what an
// earlier noded left and has started the pods in the checkpoint.
func (n *Node) Run(ctx context.Context, ready func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.running = ctx
	if n.parts.Disk != nil {
		n.checkDisk() // first, since the pods may need the reserve
	}
	if err := n.recover(ctx); err != nil {
		return err
	}
	if n.parts.Disk != nil {
		n.group.Go(func() { n.watchDisk(ctx) })
	}
	n.group.Go(func() { n.followRuntime(ctx) })
	n.group.Go(func() { n.Net.Run(ctx) })
	n.group.Go(func() { n.Storage.Run(ctx) })
	n.group.Go(func() { n.saveCheckpoints(ctx) })
	n.group.Go(func() { n.reportStatus(ctx) })
	n.group.Go(func() { n.removeLeftovers(ctx) })
	n.group.Go(func() { n.maintainTokens(ctx) })
	n.group.Go(func() { n.followImages(ctx) })
	if n.monitor != nil {
		n.group.Go(func() { n.monitor.Run(ctx) })
	}
	n.group.Go(func() { n.imports.Run(ctx) })
	if n.parts.Cgroups != nil {
		n.group.Go(func() { n.sampler.Run(ctx) })
		n.group.Go(func() { n.Meter.Run(ctx) })
		n.group.Go(func() { n.Meter.Record(ctx) })
	}
	errs := make(chan error, 2)
	n.group.Go(func() { errs <- n.Link.Run(ctx) })
	n.group.Go(func() { errs <- n.events.Run(ctx) })
	ready()
	var err error
	select {
	case <-ctx.Done():
	case err = <-errs:
	}
	cancel()
	n.group.Wait()
	n.saveLast()
	return err
}

// recover lists what an earlier noded left and starts the pods in the checkpoint. A checkpoint that
// is damaged or from a newer version is ignored: running pods continue, and the control plane sends
// the assignment again.
func (n *Node) recover(ctx context.Context) error {
	list, err := n.parts.Runtime.List(ctx)
	if err != nil {
		return fmt.Errorf("list running sandboxes: %w", err)
	}
	for i := range list {
		n.found[list[i].ID] = &list[i]
	}
	if err := n.Net.Recover(ctx); err != nil {
		return err
	}
	if err := n.tokens.load(); err != nil {
		n.log.Warn("load service account tokens failed; requesting new tokens", "err", err)
	}
	u, err := n.load()
	if err != nil {
		n.log.Error("load checkpoint failed; starting without it", "err", err)
		return nil
	}
	if u != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.applyLocked(*u)
	}
	return nil
}

// followRuntime passes the runtime's events to the pods' workers. For a pod without a worker it updates
// the sandbox in found.
func (n *Node) followRuntime(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case e, ok := <-n.parts.Runtime.Events():
			if !ok {
				return
			}
			n.mu.Lock()
			if w := n.workers[e.SandboxID]; w != nil {
				w.Event(e)
			} else if sb := n.found[e.SandboxID]; sb != nil {
				applyEvent(sb, e)
			}
			n.mu.Unlock()
		}
	}
}

// followImages notifies the pods' workers when images have been added, and removes the images that they replace.
func (n *Node) followImages(ctx context.Context) {
	for wake.Wait(ctx, n.parts.Images.Added(), nil) {
		n.mu.Lock()
		for _, w := range n.workers {
			w.ImagesCame()
		}
		n.mu.Unlock()
		err := n.parts.Images.RemoveOldBuiltins(ctx, 10*time.Minute, func(img images.Image) bool {
			list, err := n.parts.Runtime.List(ctx)
			return err != nil || podworker.Uses(list, img)
		})
		if err != nil && ctx.Err() == nil {
			n.log.Warn("remove old images failed", "err", err)
		}
	}
}

// applyEvent applies an event to a sandbox that has no worker yet.
func applyEvent(sb *runtime.Sandbox, e runtime.Event) {
	if e.Kind == runtime.SandboxLost {
		sb.State = runtime.SandboxGone
	}
	for i := range sb.Containers {
		c := &sb.Containers[i]
		switch {
		case e.Kind == runtime.ContainerExited && c.ID == e.Container.ID:
			*c = e.Container
		case e.Kind == runtime.SandboxLost && c.State == runtime.Running:
			c.State, c.ExitCode, c.FinishedAt = runtime.Lost, runtime.ExitLost, time.Now()
		}
	}
}

// report passes a pod's status to the network, the storage and the control plane.
func (n *Node) report(pod *corev1.Pod, status *corev1.PodStatus, terminated bool) {
	n.mu.Lock()
	if uid := string(pod.UID); n.pods[uid] != nil {
		n.statuses[uid] = status
		n.Net.PodChanged(n.localLocked(n.pods[uid])) // under the lock, or it could undo the pod's deletion
		if podstate.TerminalPhase(status.Phase) {
			n.resizeLocked()
		}
	}
	n.mu.Unlock()
	n.Storage.PodChanged(pod, terminated)
	if status.Size() > nodelink.MaxStatus {
		n.events.Event(pod, corev1.EventTypeWarning, "StatusTooLarge",
			"The status of the containers is too large to be reported; use fewer containers and shorter image names")
	}
	if err := n.Link.Report(pod, status, terminated); err != nil {
		n.log.Error("report pod status failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
}

func (n *Node) pending(pod *corev1.Pod) bool { return n.Link.Pending(string(pod.UID)) }

func (n *Node) leaveServices(ctx context.Context, pod *corev1.Pod) {
	n.mu.Lock()
	pod = n.localLocked(pod)
	n.mu.Unlock()
	n.Net.LeaveServices(ctx, pod)
}

// localLocked returns a pod with the status that the node sees.
func (n *Node) localLocked(pod *corev1.Pod) *corev1.Pod {
	st := n.statuses[string(pod.UID)]
	if st == nil {
		return pod
	}
	local := *pod
	local.Status = *st
	return &local
}

// Ping returns when the node, its session, its network and its runtime have all responded. It waits for no other process.
func (n *Node) Ping(ctx context.Context) {
	_ = n.Healthy()
	n.Link.Connected()
	n.Net.Applied()
	_, _ = n.parts.Runtime.List(ctx)
}

// Healthy returns an error if the node cannot run pods yet.
func (n *Node) Healthy() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.ready {
		return errors.New("the pod network is not set up yet")
	}
	return nil
}

// Pods returns the node's pods with the status that the node sees.
func (n *Node) Pods() []*corev1.Pod {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := make([]*corev1.Pod, 0, len(n.pods))
	for _, p := range n.pods {
		out = append(out, n.localLocked(p))
	}
	return out
}
