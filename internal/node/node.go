// Package node combines the parts of a node: the session to the control plane, a worker per pod,
// the pod network, service rules and DNS, and the checkpoint from which the node can start
// without the control plane.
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

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/netview"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// Config identifies the node and says where it stores its files.
type Config struct {
	Name    string
	Version string
	// Addresses are the node's own, at which other machines reach it: one, or one of each family.
	Addresses []netip.Addr
	// Members are host:port of the control plane members known at start.
	Members []string
	// Seeds returns further addresses to look for members, see nodelink.Config.
	Seeds func() []string
	// DataDir holds the pods' directories and the checkpoint; LogDir holds the pods' logs.
	DataDir, LogDir string
	// KubeletDir is where plug-ins register: the kubelet's /var/lib/kubelet.
	KubeletDir string
	// ResolvConf and Hosts are the node's own files.
	ResolvConf, Hosts string
	// Upstreams are the resolvers for names outside the cluster; the default is those in
	// ResolvConf.
	Upstreams []netip.AddrPort
	MaxPods   int
	// Parallel limits how many containers start at the same time.
	Parallel int
	// DNSPort is the port of the node's DNS server; 0 means 53.
	DNSPort uint16
}

// Network is the pod network.
type Network interface {
	podworker.Network
	Apply(ctx context.Context, cfg network.Config) error
	Watch(ctx context.Context, changed func()) error
	List(ctx context.Context) ([]network.Pod, error)
}

// Proxy manages the service rules.
type Proxy interface {
	Apply(ctx context.Context, cfg svcproxy.Config) error
	Watch(ctx context.Context, changed func()) error
	Remove(ctx context.Context) error
	Problems() []svcproxy.Problem
	PortsInUse() []svcproxy.PortInUse
	Routes(ctx context.Context) ([]svcproxy.Route, error)
	ForgetPods(ended []netip.Addr) error
}

// Announcer holds the addresses of load balancers on the local network.
type Announcer interface {
	Apply(ctx context.Context, cfg announce.Config) error
	Run(ctx context.Context)
}

// Volumes manages the pods' volumes.
type Volumes interface {
	podworker.Volumes
	List() ([]string, error)
	// Expand grows a persistent volume that a pod uses, and returns its new size in bytes; 0 if no pod uses it.
	Expand(ctx context.Context, v volumes.Persistent) (int64, error)
	// Hold keeps the use of a persistent volume as it is.
	Hold(ctx context.Context, name string) (*volumes.Held, error)
	// Stats measures a pod's persistent volumes, by their names.
	Stats(ctx context.Context, podID string) (map[string]volumes.Stats, error)
	// InUse returns the persistent volumes that pods use, or are about to.
	InUse() ([]volumes.Persistent, error)
}

// Parts are the components that a Node uses. The caller opens and closes them.
type Parts struct {
	Runtime  runtime.Runtime
	Network  Network
	Proxy    Proxy
	Policies Policies
	Announce Announcer
	Images   *images.Store
	Volumes  Volumes
	// Local has the data of the volumes of the built-in driver.
	Local *local.Driver
	// CSI has the CSI drivers; nil if the node supports none.
	CSI        *csi.Drivers
	Devices    *devices.Manager
	Checkpoint *checkpoint.Store
	// Tokens stores the pods' tokens; nil keeps them in memory only.
	Tokens *checkpoint.Store
	// Cgroups and Machine measure the resource usage of containers and of the machine.
	Cgroups Cgroups
	Machine func() (stats.Usage, error)
	// Inside connects to noded's own HTTP server; nil if there is none.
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

// repairEvery is how often the pod network and the service rules are checked and repaired, in
// case something else has changed them.
const repairEvery = 30 * time.Second

// Node runs one node of the cluster.
type Node struct {
	cfg    Config
	parts  Parts
	log    *slog.Logger
	link   *nodelink.Link
	events *events.Recorder
	shared *podworker.Node
	dns    *dns.Server
	tokens *tokens
	// sampler has the resource usage of the machine and of containers.
	sampler stats.Sampler

	// applying is held while network policies are applied.
	applying sync.Mutex
	// restricted has the pods of the last policies that were applied. applying guards it.
	restricted []netpolicy.Pod

	mu       sync.Mutex
	cluster  nodelink.Cluster
	joined   bool
	removed  bool // the node was removed from the cluster
	members  []string
	view     *netview.View
	revision uint64
	pods     map[string]*corev1.Pod       // those of objects, by UID
	statuses map[string]*corev1.PodStatus // the newest ones, from the workers
	// addresses has those of the attached pods, by UID.
	addresses map[string][]netip.Addr
	objects   assignment.Objects
	unsaved   map[api.Key]bool // the objects that changed since the last checkpoint; nil means all
	workers   map[string]*worker
	found     map[string]*runtime.Sandbox            // left by an earlier noded; no worker yet
	whole     bool                                   // a full update has arrived
	sampled   []runtime.Sandbox                      // what ran at the last measurement
	ready     bool                                   // the pod network is ready
	halting   bool                                   // the machine is shutting down: no pod is started
	pressed   map[corev1.NodeConditionType]time.Time // when each pressure was last seen
	running   context.Context                        //nolint:containedctx // ends the workers, which are started as pods are assigned

	netChanged      chan struct{}
	proxyChanged    chan struct{}
	policiesChanged chan struct{}
	podsEnded       chan struct{}
	saveChanged     chan struct{}
	nodeChanged     chan struct{}
	// volumesChanged receives a value when claims or persistent volumes have changed.
	volumesChanged chan struct{}
	// driversChanged receives a value when CSI drivers or the own Node have changed.
	driversChanged chan struct{}
	sweepNow       chan struct{}
	group          sync.WaitGroup
}

// New returns a node that is not running yet.
func New(cfg Config, parts Parts) *Node {
	n := &Node{
		cfg: cfg, parts: parts, log: parts.Log, view: netview.New(cfg.Name),
		pods: map[string]*corev1.Pod{}, statuses: map[string]*corev1.PodStatus{}, objects: assignment.Objects{},
		workers: map[string]*worker{},
		found:   map[string]*runtime.Sandbox{}, members: cfg.Members, pressed: map[corev1.NodeConditionType]time.Time{},
		netChanged: make(chan struct{}, 1), proxyChanged: make(chan struct{}, 1), saveChanged: make(chan struct{}, 1),
		nodeChanged:     make(chan struct{}, 1),
		policiesChanged: make(chan struct{}, 1), addresses: map[string][]netip.Addr{},
		sweepNow: make(chan struct{}, 1), podsEnded: make(chan struct{}, 1), volumesChanged: make(chan struct{}, 1),
		driversChanged: make(chan struct{}, 1),
	}
	n.link = nodelink.New(nodelink.Config{
		Node: cfg.Name, BootID: bootID(), Members: cfg.Members, Seeds: cfg.Seeds, Dial: parts.Dial,
		Adopt: parts.Adopt, Removed: parts.Removed, Refused: parts.Refused, Describe: n.describe, Handler: n, Log: parts.Log,
		TokenKey: func(id string) { n.tokens.signedBy(id) },
	})
	n.events = events.New(n.link, nil, "kubelet", cfg.Name, parts.Log)
	n.tokens = newTokens(n.link.RequestToken, parts.Tokens)
	n.shared = &podworker.Node{
		Name: cfg.Name, Addresses: cfg.Addresses, Dir: filepath.Join(cfg.DataDir, "pods"), LogDir: cfg.LogDir,
		Runtime: parts.Runtime, Network: guardedNetwork{parts.Network, n}, Images: parts.Images, Volumes: parts.Volumes,
		Devices: parts.Devices,
		Slots:   make(chan struct{}, max(cfg.Parallel, 1)), Report: n.report, Pending: n.pending, Fits: n.fits,
		Cluster: clusterFacts{n}, Log: parts.Log,
		Token: n.tokens.get, LeaveServices: n.leaveServices,
		Event: func(p *corev1.Pod, kind, reason, message string) { n.events.Event(p, kind, reason, message) },
	}
	if parts.CSI != nil {
		parts.CSI.Use(csi.Config{Node: cfg.Name, Policy: n.driverPolicy, Attached: n.attachment, Changed: func() {
			signal(n.driversChanged)
		}})
	}
	return n
}

// Renew asks the control plane for a new certificate of this node.
func (n *Node) Renew(ctx context.Context, csr []byte) ([]byte, error) { return n.link.Renew(ctx, csr) }

// signal sends on c unless a signal is already pending.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Run runs the node until ctx ends; the containers keep running after that. Ready is called when
// the node is operational: it has listed what an earlier noded left and started the pods in the
// checkpoint.
func (n *Node) Run(ctx context.Context, ready func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.running = ctx
	if err := n.recover(ctx); err != nil {
		return err
	}
	n.group.Go(func() { n.follow(ctx) })
	n.group.Go(func() { n.syncNetwork(ctx) })
	n.group.Go(func() { n.syncProxy(ctx) })
	n.group.Go(func() { n.syncPolicies(ctx) })
	n.group.Go(func() { n.watchRules(ctx, "pod network", n.parts.Network.Watch, n.netChanged) })
	n.group.Go(func() { n.watchRules(ctx, "service rules", n.parts.Proxy.Watch, n.proxyChanged) })
	n.group.Go(func() { n.watchRules(ctx, "network policies", n.parts.Policies.Watch, n.policiesChanged) })
	n.group.Go(func() { n.parts.Announce.Run(ctx) })
	n.group.Go(func() { n.forgetPods(ctx) })
	n.group.Go(func() { n.saveCheckpoints(ctx) })
	n.group.Go(func() { n.reportStatus(ctx) })
	n.group.Go(func() { n.removeLeftovers(ctx) })
	n.group.Go(func() { n.maintainTokens(ctx) })
	n.group.Go(func() { n.followImages(ctx) })
	n.group.Go(func() { n.maintainVolumes(ctx) })
	if n.parts.Cgroups != nil {
		n.group.Go(func() { n.measureUsage(ctx) })
	}
	errs := make(chan error, 2)
	n.group.Go(func() { errs <- n.link.Run(ctx) })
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
	attached, err := n.parts.Network.List(ctx)
	if err != nil {
		return fmt.Errorf("list attached pods: %w", err)
	}
	for _, p := range attached {
		n.addresses[p.ID] = p.Addresses
	}
	if err := n.tokens.load(); err != nil {
		n.log.Warn("load service account tokens failed; pods get new ones", "err", err)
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

// follow passes the runtime's events to the pods' workers. For a pod without a worker it updates
// the sandbox in found.
func (n *Node) follow(ctx context.Context) {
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
				note(sb, e)
			}
			n.mu.Unlock()
		}
	}
}

// followImages notifies the pods' workers when images have been added.
func (n *Node) followImages(ctx context.Context) {
	for n.changed(ctx, n.parts.Images.Added(), nil) {
		n.mu.Lock()
		for _, w := range n.workers {
			w.ImagesCame()
		}
		n.mu.Unlock()
	}
}

// note applies an event to a sandbox that has no worker yet.
func note(sb *runtime.Sandbox, e runtime.Event) {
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

// report sends a pod's status to the control plane. Host ports are derived from the node's own
// view, so they work without the control plane.
func (n *Node) report(pod *corev1.Pod, status *corev1.PodStatus, terminated bool) {
	n.mu.Lock()
	if uid := string(pod.UID); n.pods[uid] != nil {
		n.statuses[uid] = status
		if n.view.Put(n.localLocked(n.pods[uid])).Proxy {
			signal(n.proxyChanged)
		}
		if len(claims.OfPod(pod)) > 0 {
			signal(n.volumesChanged) // a volume that has just been mounted can grow
		}
	}
	n.mu.Unlock()
	if terminated && len(claims.OfPod(pod)) > 0 {
		signal(n.nodeChanged) // its volumes are no longer in use
	}
	if err := n.link.Report(pod, status, terminated); err != nil {
		n.log.Error("report pod status failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
}

func (n *Node) pending(pod *corev1.Pod) bool { return n.link.Pending(string(pod.UID)) }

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

// Healthy returns what prevents the node from running pods, or nil.
func (n *Node) Healthy() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.ready {
		return errors.New("the pod network is not set up yet")
	}
	return nil
}

// Register adds the node's metrics.
func (n *Node) Register(r prometheus.Registerer) error {
	gauge := func(name, help string, value func() float64) error {
		return r.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	return errors.Join(
		r.Register(volumeMetrics{n}),
		gauge("wherry_node_pods", "Pods that are assigned to this node.", func() float64 { return float64(len(n.Pods())) }),
		gauge("wherry_node_connected", "1 while a control plane member can be reached.", func() float64 {
			if n.link.Connected() {
				return 1
			}
			return 0
		}),
	)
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
