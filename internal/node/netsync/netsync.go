// Package netsync keeps a node's network in line with its assignment: the pod network, service rules, load balancer
// addresses, network policies, DNS and the link for replicated volumes. Package netview computes each configuration; a Syncer
// applies it, retries after errors, and repairs what other programs change.
package netsync

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/netview"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

// Network is the pod network.
type Network interface {
	Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error)
	Detach(ctx context.Context, id string) error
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
	Addresses() []svcproxy.Address
	Routes(ctx context.Context) ([]svcproxy.Route, error)
	ForgetPods(ended []netip.Addr) error
	ForgetClients(ctx context.Context, addresses []netip.Addr) error
}

// Announcer holds the addresses of load balancers on the local network.
type Announcer interface {
	Apply(ctx context.Context, cfg announce.Config) error
	Run(ctx context.Context)
}

// Policies manages the rules of network policies.
type Policies interface {
	Apply(ctx context.Context, cfg netpolicy.Config) error
	Intact(ctx context.Context, list []netpolicy.Balancer) (bool, error)
	Closed() map[netpolicy.Object]string
	Watch(ctx context.Context, changed func()) error
}

// Link is the session to the control plane, see nodelink.Link.
type Link interface {
	ReportRules(revision uint64)
	LeaveServices(ctx context.Context, pod *corev1.Pod) error
}

// Events records Events.
type Events interface {
	Event(obj api.Object, eventType, reason, message string)
}

// Config connects a Syncer to the machine and to the rest of the node. The Syncer holds no lock when it calls Object
// or Ready.
type Config struct {
	// These settings are described in node.Config.
	Node       string
	Addresses  []netip.Addr
	Members    []string
	ResolvConf string
	Upstreams  []netip.AddrPort
	DNSPort    uint16

	Network  Network
	Proxy    Proxy
	Policies Policies
	Announce Announcer
	Replicas ReplicaLink
	Link     Link
	Events   Events
	// Instances names the containers of Compose services. It may be nil.
	Instances *instances.Store
	// Object returns an object of the assignment, or nil.
	Object func(api.Key) api.Object
	// Ready is called once, when pods can be attached.
	Ready func()
	// StatusChanged is sent when Proxy.PortsInUse or Replicas.Key has changed.
	StatusChanged wake.Signal
	// Metrics may be nil.
	Metrics *prometheus.Registry
	Log     *slog.Logger
}

// repairEvery is how often the kernel's state is checked and repaired, in case another program has changed it.
const repairEvery = 30 * time.Second

// Syncer maintains the network of one node. Its methods may be called concurrently, and before Run.
type Syncer struct {
	cfg       Config
	progress  progress
	metrics   metrics
	queries   *dns.Metrics
	replicas  replicas
	resolvers *resolvers

	// applying is held while network policies are applied. It is acquired before mu.
	applying   sync.Mutex
	restricted []netpolicy.Pod // the pods of the last applied policies; guarded by applying

	mu        sync.Mutex
	view      *netview.View
	revision  uint64    // of view; 0 until there is an assignment
	changed   time.Time // when the oldest change arrived that the service rules lack, or zero
	cluster   nodelink.Cluster
	joined    bool // cluster is set
	removed   bool // the node was removed from the cluster
	members   []string
	addresses map[string][]netip.Addr // of the attached pods, by UID
	unchecked []netip.Addr            // of the pods that were attached since the policies were last applied
	served    balancers               // the restricted load balancers that the service rules may have
	dns       *dns.Server             // nil while it is not running
	// searched is the result of view.Searches, or nil while it is outdated. It is read without mu.
	searched atomic.Pointer[map[netip.Addr][]string]
	// networks is the same for view.ComposeNetworks.
	networks atomic.Pointer[map[string][]*dns.Network]

	netChanged, proxyChanged, policiesChanged, podsEnded wake.Signal
	group                                                sync.WaitGroup
}

// New returns a Syncer without an assignment.
func New(cfg Config) *Syncer {
	s := &Syncer{
		cfg: cfg, view: netview.New(cfg.Node), members: cfg.Members, addresses: map[string][]netip.Addr{}, served: balancers{},
		metrics: newMetrics(cfg.Metrics), queries: dns.NewMetrics(cfg.Metrics),
		netChanged: wake.New(), proxyChanged: wake.New(), policiesChanged: wake.New(), podsEnded: wake.New(),
	}
	s.resolvers = &resolvers{networks: s.composeNetworks, log: cfg.Log, pods: map[string]*resolver{}}
	return s
}

// Recover takes over the pods that an earlier noded attached. Call it before Run and Attach.
func (s *Syncer) Recover(ctx context.Context) error {
	attached, err := s.cfg.Network.List(ctx)
	if err != nil {
		return fmt.Errorf("list attached pods: %w", err)
	}
	for _, p := range attached {
		s.addresses[p.ID] = p.Addresses
		s.resolvers.add(p)
	}
	return nil
}

// Run applies changes until ctx ends. Links and rules stay in the kernel.
func (s *Syncer) Run(ctx context.Context) {
	// The rules of an earlier noded serve these addresses, so the first source ranges must cover them.
	machine := s.cfg.Proxy.Addresses()
	s.mu.Lock()
	s.view.SetMachineAddresses(machine)
	s.mu.Unlock()
	for _, loop := range []func(context.Context){s.syncNetwork, s.syncProxy, s.syncPolicies, s.forgetPods, s.cfg.Announce.Run} {
		s.group.Go(func() { loop(ctx) })
	}
	s.group.Go(func() { watchRules(ctx, s.cfg.Log, "pod network", s.cfg.Network.Watch, s.netChanged) })
	s.group.Go(func() { watchRules(ctx, s.cfg.Log, "service rules", s.cfg.Proxy.Watch, s.proxyChanged) })
	s.group.Go(func() { watchRules(ctx, s.cfg.Log, "network policies", s.cfg.Policies.Watch, s.policiesChanged) })
	s.group.Wait()
	s.resolvers.removeAll()
}

// watchRules runs watch until ctx ends, and sends changed whenever the rules in the kernel have to be checked.
func watchRules(ctx context.Context, log *slog.Logger, what string, watch func(context.Context, func()) error, changed wake.Signal) {
	for retry := time.Tick(time.Second); ; changed.Send() { // a failed watch may have missed changes
		err := watch(ctx, changed.Send)
		if ctx.Err() != nil {
			return
		}
		log.Error("watch rules failed", "rules", what, "err", err)
		if !wake.Wait(ctx, nil, retry) {
			return
		}
	}
}

// SetCluster sets the cluster's address ranges and DNS settings. Service rules are not applied before the first call.
func (s *Syncer) SetCluster(c nodelink.Cluster) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cluster = c
	s.joined = true
	s.outdateNamesLocked()
	s.netChanged.Send()
	s.proxyChanged.Send()
}

// SetMembers sets the addresses of the control plane's members.
func (s *Syncer) SetMembers(addresses []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = addresses
	s.netChanged.Send()
	s.proxyChanged.Send()
}

// Removed removes the service rules and releases the load balancer addresses, because the node has left the cluster.
func (s *Syncer) Removed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removed = true
	s.proxyChanged.Send()
}

// Apply applies an update and its revision atomically, so that rules are never rendered from part of an update. local
// returns a pod with the status that the node sees. Apply reports whether services may have changed.
func (s *Syncer) Apply(u nodelink.Update, local func(*corev1.Pod) *corev1.Pod) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var c netview.Change
	s.revision = u.Revision
	s.outdateNamesLocked()
	if u.Full {
		s.view.Reset()
		c = netview.Change{Network: true, Proxy: true, Records: true, Policies: true}
	}
	for key, obj := range u.Changes() {
		switch o := obj.(type) {
		case nil:
			c.Add(s.view.Delete(key))
		case *corev1.Pod:
			c.Add(s.view.Put(local(o)))
		default:
			c.Add(s.view.Put(o))
		}
	}
	s.progress.update(u.Revision, c)
	if c.Network {
		s.netChanged.Send()
	}
	if c.Proxy {
		s.changed = cmp.Or(s.changed, time.Now())
		s.proxyChanged.Send()
		s.podsEnded.Send()
	}
	if c.Policies {
		s.policiesChanged.Send()
	}
	if c.Records && s.dns != nil {
		s.dns.SetRecords(s.view.Records())
	}
	return c.Proxy
}

// PodChanged updates the host ports of an assigned pod from the status that the node sees, so that they work without
// the control plane.
func (s *Syncer) PodChanged(pod *corev1.Pod) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.view.Put(pod).Proxy {
		s.proxyChanged.Send()
	}
}
