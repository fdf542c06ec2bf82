package node

import (
	"net/netip"
	"os/exec"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/imagesync"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/apparmor"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// New returns a node that is not running yet.
func New(cfg Config, parts Parts) *Node {
	n := &Node{
		cfg:           cfg,
		parts:         parts,
		log:           parts.Log,
		cache:         newAssignmentCache(cfg.Name, cfg.Members),
		statusChanged: wake.New(),
	}
	n.instances = instances.New(instances.Config{
		Dir:     filepath.Join(cfg.DataDir, InstancesDir),
		LogDir:  cfg.LogDir,
		OwnerOf: n.cache.serviceOf,
		Owners:  n.services,
		Moved:   n.cache.hasMoved,
		Active:  func() map[string]bool { return n.pods.active() },
		Log:     n.log,
	})
	n.imports = imagesync.New(imagesync.Config{
		Node:      cfg.Name,
		Store:     parts.Images,
		Sandboxes: n.parts.listSandboxes,
		Instances: n.instances,
		Pods:      n.Pods,
		Changed:   n.statusChanged,
		Log:       parts.Log,
	})
	n.Link = nodelink.New(nodelink.Config{
		Node:       cfg.Name,
		BootID:     bootID(),
		Members:    cfg.Members,
		Seeds:      cfg.Seeds,
		Dial:       parts.Dial,
		Adopt:      parts.Adopt,
		Removed:    parts.Removed,
		Refused:    parts.Refused,
		Describe:   func() *corev1.Node { return n.status.describer.describe() },
		Handler:    n,
		Log:        parts.Log,
		TokenKey:   func(id string) { n.tokens.signedBy(id) },
		Applied:    func() (uint64, string) { return n.Net.Applied() },
		FullClaims: func() []*wherryv1.ClaimUsage { return n.Meter.FullClaims() },
		Service:    &n.Service,
	})
	if parts.Images != nil {
		parts.Images.FollowCluster(func() (map[string]images.Registry, []images.Auth) {
			return registries(n.cache, n.log)
		})
		parts.Images.SetPeers(n.Link.API)
	}
	n.events = events.New(n.Link.Outbox, nil, "kubelet", cfg.Name, parts.Log)
	n.tokens = newTokens(n.Link.API.RequestToken, parts.Tokens)
	n.Net = netsync.New(netsync.Config{
		Node:          cfg.Name,
		Addresses:     cfg.Addresses,
		Members:       cfg.Members,
		ResolvConf:    cfg.ResolvConf,
		Upstreams:     cfg.Upstreams,
		DNSPort:       cfg.DNSPort,
		Network:       parts.Network,
		Proxy:         parts.Proxy,
		Policies:      parts.Policies,
		Announce:      parts.Announce,
		Replicas:      parts.ReplicaLink,
		Link:          n.Link,
		Events:        n.events,
		Object:        n.cache.object,
		Instances:     n.instances,
		Ready:         n.networkReady,
		StatusChanged: n.statusChanged,
		Log:           parts.Log,
		Metrics:       parts.Metrics,
	})
	n.Storage = storage.New(storage.Config{
		Node:          cfg.Name,
		Volumes:       parts.Volumes,
		Local:         parts.Local,
		CSI:           parts.CSI,
		Link:          n.Link.API,
		Events:        n.events,
		Refresh:       func(uid string) { n.pods.refresh(uid) },
		StatusChanged: n.statusChanged,
		Log:           parts.Log,
		Replicas: replicaworker.Config{
			RunDir:       cfg.ReplicasDir,
			Mounts:       parts.Volumes,
			Sandboxes:    sandboxes{Runtime: parts.Runtime, deliver: func(e runtime.Event) { n.pods.deliver(e) }},
			Network:      n.Net,
			ControlPlane: n.Link.API,
		},
	})
	n.endedLogs = n.newEndedLogs()
	n.dra = n.newDRA()
	n.shared = n.newShared()
	n.pods = n.newPodSet()
	n.disk = &diskMonitor{
		watch:         parts.Disk,
		event:         n.event,
		statusChanged: n.statusChanged,
		checkNow:      wake.New(),
		log:           n.log,
	}
	n.checkpointer = &checkpointer{
		file:    parts.Checkpoint,
		cache:   n.cache,
		wrote:   n.disk.wrote,
		changed: wake.New(),
		log:     n.log,
	}
	n.sweeper = &sweeper{
		podsDir:   n.shared.Dir,
		volumes:   parts.Volumes,
		devices:   parts.Devices,
		claims:    n.dra.claims,
		network:   parts.Network,
		instances: n.instances,
		remove:    n.pods.removeRemains,
		due:       wake.New(),
		log:       n.log,
	}
	n.metrics = n.newMetrics(parts.Metrics)
	n.sampler = n.newSampler()
	n.Meter = n.newMeter()
	n.Service = n.newService()
	n.monitor = n.newMonitor()
	n.status = n.newStatusReporter()
	return n
}

// newShared returns what the pods' workers share.
func (n *Node) newShared() *podworker.Node {
	workers := podworker.NewMetrics(n.parts.Metrics)
	cluster := clusterView{
		Syncer:      n.Net,
		node:        n.cfg.Name,
		addresses:   n.cfg.Addresses,
		cache:       n.cache,
		storage:     n.Storage,
		instances:   n.instances,
		hostsFile:   n.cfg.Hosts,
		directories: n.parts.Directories,
		log:         n.log,
	}
	shared := &podworker.Node{
		Name:            n.cfg.Name,
		Addresses:       n.cfg.Addresses,
		Dir:             filepath.Join(n.cfg.DataDir, "pods"),
		LogDir:          n.cfg.LogDir,
		JournalLogs:     n.cfg.JournalLogs,
		EndedLogs:       n.endedLogs,
		Instances:       n.instances,
		Withheld:        func(namespace string) []netip.Addr { return n.pods.withheldFrom(namespace) },
		RunDir:          n.cfg.RunDir,
		Runtime:         workers.Runtime(n.parts.Runtime),
		Network:         n.Net,
		Images:          n.parts.Images,
		Volumes:         workers.Volumes(n.parts.Volumes),
		Devices:         n.parts.Devices,
		ResourceClaims:  n.dra.claims,
		Metrics:         workers,
		Probes:          podworker.NewProbeMetrics(n.parts.Probes),
		Slots:           podworker.NewSlots(max(n.cfg.Parallel, 1)),
		Report:          n.report,
		Pending:         n.pending,
		Cgroups:         n.parts.Cgroups,
		MaxRestartDelay: n.cfg.MaxRestartDelay,
		LeaveTimeout:    n.cfg.LeaveTimeout,
		Cluster:         cluster,
		Token:           n.tokens.get,
		LeaveServices:   n.leaveServices,
		Log:             n.parts.Log,
		Certificates: podCertificates{
			cache:  n.cache,
			tokens: n.tokens,
			create: n.Link.API.RequestCertificate,
		},
		Event: func(p *corev1.Pod, kind, reason, message string) { n.events.Event(p, kind, reason, message) },
	}
	shared.NoUserNamespaces = checkUserNamespaces(line("/proc/sys/kernel/osrelease"),
		line("/proc/sys/user/max_user_namespaces"))
	if host := apparmor.Find(); host != nil {
		shared.AppArmor = host
	}
	return shared
}

func (n *Node) newPodSet() *podSet {
	isDevice := func(name corev1.ResourceName) bool {
		_, ok := n.parts.Devices.Counts()[string(name)]
		return ok
	}
	return &podSet{
		shared:   n.shared,
		cache:    n.cache,
		net:      n.Net,
		forget:   n.Link.Outbox.Forget,
		isDevice: isDevice,
		log:      n.log,
		pods:     map[string]*corev1.Pod{},
		uids:     map[api.Key]string{},
		statuses: map[string]*corev1.PodStatus{},
		workers:  map[string]*worker{},
		found:    map[string]*runtime.Sandbox{},
	}
}

func (n *Node) newStatusReporter() *statusReporter {
	d := &describer{
		cfg:            n.cfg,
		userNamespaces: n.shared.NoUserNamespaces == nil,
		devices:        n.parts.Devices,
		cgroups:        n.parts.Cgroups,
		images:         n.parts.Images,
		proxy:          n.parts.Proxy,
		local:          n.parts.Local,
		macs:           n.parts.MACs,
		replicaLink:    n.parts.ReplicaLink,
		replicaSupport: &replicaSupport{root: "/", lookPath: exec.LookPath},
		storage:        n.Storage,
		hasCSI:         n.parts.CSI != nil,
		monitor:        n.monitor,
		disk:           n.disk,
		faults:         n.parts.Faults,
		readiness:      n.pods.readiness,
		log:            n.log,
	}
	return &statusReporter{
		describer:      d,
		hugePages:      &hugePageReserve{monitor: n.monitor, limitMemory: n.parts.LimitMemory, log: n.log},
		self:           n.cache.self,
		send:           n.Link.Outbox.ReportNode,
		changed:        n.statusChanged,
		devices:        n.parts.Devices,
		devicesChanged: func() { n.pods.each((*podworker.Worker).DevicesChanged) },
		log:            n.log,
	}
}
