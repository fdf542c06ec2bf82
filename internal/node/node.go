// Package node combines the parts of a node: the session to the control plane, a worker per pod, the network
// (netsync), the persistent volumes (storage), and the checkpoint from which the node can start without the
// control plane.
//
// Node only connects its parts, and passes the control plane's updates to them. Each part has its own lock.
// Locks are taken in the order Node, tokens, podSet, and then at most one of assignmentCache, nodelink.Link,
// imagesync.Syncer, netsync.Syncer and storage.Storage; these call other parts only while they hold no lock.
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/disk"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/imagesync"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/nodeservice"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/node/usage"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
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
	// JournalLogs copies the containers' logs to systemd's journal.
	JournalLogs bool
	// EndedLogs limits the logs that are kept of deleted pods.
	EndedLogs endedlogs.Limits
	// RunDir is a directory in memory, for what a full disk does not accept. It may be empty.
	RunDir string
	// ReplicasDir is a directory in memory for the sessions of replicated volumes.
	ReplicasDir string
	// KubeletDir is where plug-ins register: the kubelet's /var/lib/kubelet.
	KubeletDir string
	// ResolvConf and Hosts are the paths of the machine's resolv.conf and hosts file.
	ResolvConf, Hosts string
	// Upstreams are the resolvers for names outside the cluster. The default is the name servers in
	// ResolvConf.
	Upstreams []netip.AddrPort
	MaxPods   int
	// MaxRestartDelay caps the back-off of containers; 0 means 5 minutes.
	MaxRestartDelay time.Duration
	// LeaveTimeout limits the time in which a terminating pod leaves its services; 0 means 5 seconds.
	LeaveTimeout time.Duration
	// Eviction says which resources to watch. If it is nil, the node is never under pressure, and pods may
	// take all memory.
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
	replicaworker.Mounts
	List() ([]string, error)
	Leftovers() <-chan struct{}
}

// Parts are the components that a Node uses. The caller opens and closes them.
type Parts struct {
	Runtime  runtime.Runtime
	Network  netsync.Network
	Proxy    netsync.Proxy
	Policies netsync.Policies
	Announce netsync.Announcer
	// Directories is needed only for backups.
	Directories *inplace.Directories
	// ReplicaLink is needed only for replicated volumes. Without it, the node does not offer to hold replicas.
	ReplicaLink netsync.ReplicaLink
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
	// Revoked means that the node's key is known to be removed at the start. No pod of the checkpoint starts then.
	Revoked bool
	// Faults has the faults of Log; it may be nil.
	Faults *faults.List
	Log    *slog.Logger
}

func (p *Parts) listSandboxes(ctx context.Context) ([]runtime.Sandbox, error) {
	return p.Runtime.List(ctx)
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
	metrics metrics

	cache        *assignmentCache
	pods         *podSet
	tokens       *tokens
	checkpointer *checkpointer
	imports      *imagesync.Syncer
	dra          draParts
	sweeper      *sweeper
	endedLogs    *endedlogs.Store
	instances    *instances.Store
	disk         *diskMonitor
	status       *statusReporter
	monitor      *eviction.Monitor // nil without Config.Eviction
	sampler      *usage.Sampler

	statusChanged wake.Signal

	mu      sync.Mutex // held while an update is passed to the parts
	synced  bool       // the control plane has sent a full update
	removed bool       // the node was removed from the cluster
}

// Run runs the node until ctx ends; the containers keep running after that. Run calls ready once it has
// taken over what an earlier noded left and has started the pods in the checkpoint.
func (n *Node) Run(ctx context.Context, ready func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if n.parts.Disk != nil {
		n.disk.check() // first, since the pods may need the reserve
	}
	if err := n.recover(ctx); err != nil {
		return err
	}
	var group sync.WaitGroup
	if n.parts.Disk != nil {
		group.Go(func() { n.disk.run(ctx) })
	}
	group.Go(func() { n.pods.followRuntime(ctx, n.parts.Runtime.Events()) })
	group.Go(func() { n.Net.Run(ctx) })
	group.Go(func() { n.Storage.Run(ctx) })
	group.Go(func() { n.checkpointer.run(ctx) })
	group.Go(func() { n.status.run(ctx) })
	group.Go(func() { n.sweeper.run(ctx) })
	group.Go(func() { n.endedLogs.Run(ctx) })
	group.Go(func() { n.instances.Run(ctx) })
	group.Go(func() { n.tokens.maintain(ctx, n.pods, n.log) })
	group.Go(func() { n.followImages(ctx) })
	if n.monitor != nil {
		group.Go(func() { n.monitor.Run(ctx) })
	}
	group.Go(func() { n.imports.Run(ctx) })
	if n.parts.Cgroups != nil {
		group.Go(func() { n.sampler.Run(ctx) })
		group.Go(func() { n.Meter.Run(ctx) })
		group.Go(func() { n.Meter.Record(ctx) })
	}
	errs := make(chan error, 2)
	group.Go(func() { errs <- n.Link.Run(ctx) })
	group.Go(func() { errs <- n.events.Run(ctx) })
	ready()
	var err error
	select {
	case <-ctx.Done():
	case err = <-errs:
	}
	cancel()
	group.Wait()
	n.pods.group.Wait()
	n.Storage.Replicas.Wait()
	n.checkpointer.saveLast()
	if err := n.tokens.store(); err != nil {
		n.log.Error("save tokens failed", "err", err)
	}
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
	if err := n.instances.Load(); err != nil {
		return err
	}
	n.pods.begin(ctx, list)
	if err := n.Net.Recover(ctx); err != nil {
		return err
	}
	if err := n.Storage.Replicas.Start(ctx); err != nil {
		return err
	}
	if err := n.tokens.load(); err != nil {
		n.log.Warn("load service account tokens failed; requesting new tokens", "err", err)
	}
	if err := n.restore(); err != nil {
		n.log.Error("load checkpoint failed; starting without it", "err", err)
	}
	if n.parts.Revoked {
		n.Removed()
	}
	return nil
}

// followImages notifies the pods' workers when images have been added, and removes the images that they
// replace.
func (n *Node) followImages(ctx context.Context) {
	for wake.Wait(ctx, n.parts.Images.Added(), nil) {
		n.pods.each((*podworker.Worker).ImagesCame)
		err := n.parts.Images.RemoveOldBuiltins(ctx, 10*time.Minute, func(img images.Image) bool {
			list, err := n.parts.Runtime.List(ctx)
			return err != nil || podworker.Uses(list, img)
		})
		if err != nil && ctx.Err() == nil {
			n.log.Warn("remove old images failed", "err", err)
		}
	}
}

// report passes a pod's status to the network, the storage and the control plane.
func (n *Node) report(pod *corev1.Pod, status *corev1.PodStatus, terminated bool) {
	n.pods.setStatus(string(pod.UID), status)
	n.Storage.PodChanged(pod, terminated)
	if status.Size() > nodelink.MaxStatus {
		n.events.Event(pod, corev1.EventTypeWarning, "StatusTooLarge",
			"The status of the containers is too large to be reported; use fewer containers and shorter image names")
	}
	if err := n.Link.Outbox.Report(pod, status, terminated); err != nil {
		n.log.Error("report pod status failed", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
}

func (n *Node) pending(pod *corev1.Pod) bool { return n.Link.Outbox.Pending(string(pod.UID)) }

func (n *Node) leaveServices(ctx context.Context, pod *corev1.Pod) {
	n.Net.LeaveServices(ctx, n.pods.local(pod))
}

// networkReady starts the pods that have waited for the pod network.
func (n *Node) networkReady() {
	n.pods.setNetworkReady()
	n.statusChanged.Send()
}

// event records an Event of the Node.
func (n *Node) event(kind, reason, message string) {
	self := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name, UID: types.UID(n.cfg.Name)}}
	n.events.Event(self, kind, reason, message)
}

// Ping returns when the node, its session, its network and its runtime have all responded. It waits for no
// other process.
func (n *Node) Ping(ctx context.Context) {
	n.awaitUpdate()
	_ = n.Healthy()
	n.Link.Connected()
	n.Net.Applied()
	_, _ = n.parts.Runtime.List(ctx)
}

// awaitUpdate returns when the update in progress, if any, has been passed to all parts.
func (n *Node) awaitUpdate() {
	n.mu.Lock()
	defer n.mu.Unlock()
}

// Healthy returns an error if the node cannot run pods yet.
func (n *Node) Healthy() error {
	if ready, _ := n.pods.readiness(); !ready {
		return errors.New("the pod network is not set up yet")
	}
	return nil
}

// Pods returns the node's pods with the status that the node sees.
func (n *Node) Pods() []*corev1.Pod { return n.pods.list() }
