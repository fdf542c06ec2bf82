// Package nodelink is noded's end of the node sessions. It dials every control plane member,
// receives the node's assignment, sends heartbeats and status, and serves the members' calls in tunnels.
// A node behind NAT needs only outgoing connections.
//
// Invariants: updates are applied in order of revision, and an update that is not newer than the
// applied state is ignored, whichever member sent it. A pod's newest status is repeated until a
// member acknowledges it.
package nodelink

import (
	"context"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// Format is the version of the session format that this package speaks.
const Format = 1

// Update brings the node's assignment to a revision.
type Update struct {
	Revision uint64
	// Full means that Put is the complete assignment: all other objects are gone.
	Full   bool
	Put    []api.Object
	Remove []*wherryv1.ObjectName
	// Unknown has the types of objects that this version does not know; they are left out.
	Unknown []string
}

// Changes yields the changes in the order in which a node applies them, with a nil object for a removal. Removed pods
// come first, because a new pod may need their resources.
func (u Update) Changes() iter.Seq2[api.Key, api.Object] {
	return func(yield func(api.Key, api.Object) bool) {
		var last []api.Key
		for _, o := range u.Remove {
			if key := (api.Key{Resource: o.GetResource(), Namespace: o.GetNamespace(), Name: o.GetName()}); key.Resource != "pods" {
				last = append(last, key)
			} else if !yield(key, nil) {
				return
			}
		}
		for _, obj := range u.Put {
			if !yield(assignment.KeyOf(obj), obj) {
				return
			}
		}
		for _, key := range last {
			if !yield(key, nil) {
				return
			}
		}
	}
}

// Cluster is the cluster configuration that a member sent.
type Cluster struct {
	NodeUID, Domain, DNS, PodCIDR, ServiceCIDR string
}

// Handler is the node that a Link serves.
type Handler interface {
	// Joined is called when a member has welcomed the node, before any Update.
	Joined(c Cluster)
	// Apply is called with one update at a time, in order. It must return quickly.
	Apply(u Update)
	// Removed is called, possibly more than once, when a member reports that the node was removed
	// from the cluster. The node's key is never accepted again.
	Removed()
	// Members is called when the list of members has changed.
	Members(addresses []string)
}

// Config configures a Link.
type Config struct {
	Node   string
	BootID string
	// Members lists host:port of the members known at start.
	Members []string
	// Seeds returns further addresses to try when no member answers at its known address. Names are
	// resolved each time. It may be nil.
	Seeds func() []string
	// Dial returns a connection to a member. It must not block.
	Dial func(address string) (*grpc.ClientConn, error)
	// Describe returns the current Node, with labels and status.
	Describe func() *corev1.Node
	Handler  Handler
	// Service answers the members' calls.
	Service wherryv1.NodeServer
	// Applied returns the revision up to which the node has applied its assignment, and why applying fails, if it does.
	// It must not block. If it is nil, heartbeats report no revision.
	Applied func() (revision uint64, problem string)
	// FullClaims returns the claims that are nearly full. It must not block, and may be nil.
	FullClaims func() []*wherryv1.ClaimUsage
	// Adopt is called with the cluster's CAs when a member sends them. It may be nil.
	Adopt func(cas []byte) error
	// Removed is called with the keys of members that were removed from the cluster, when a member
	// sends them. From then on, Dial must not connect to them. It may be nil.
	Removed func(keys []string)
	// Refused returns an error if the member at the other end of a stream was removed. The argument
	// is the stream's context. It may be nil.
	Refused func(stream context.Context) error
	// TokenKey is called with the id of the key that signs service account tokens. It may be nil.
	TokenKey func(id string)
	Log      *slog.Logger
}

// Link maintains a session with every control plane member.
type Link struct {
	cfg Config

	order    sync.Mutex // held while an update is applied
	revision uint64     // newest state applied, or known from before the start; guarded by order
	held     bool       // there is a state to which differences apply
	synced   bool       // a full set was applied

	mu       sync.Mutex
	members  map[string]context.CancelFunc // running sessions' loops
	live     map[string]*session
	primary  *session
	led      bool                           // primary is the leader's session
	statuses map[string]*wherryv1.PodStatus // by uid, not yet acknowledged
	sequence map[string]uint64
	node     *wherryv1.NodeStatus // newest
	rules    uint64               // the revision up to which the service rules are in place
	events   []*wherryv1.NodeEvent
	dropped  int
	wake     chan struct{} // closed and replaced when there is something to send
	group    sync.WaitGroup
}

// maxEvents bounds the Events that wait while no member can be reached. The oldest are dropped.
const maxEvents = 512

// New makes a link.
func New(cfg Config) *Link {
	return &Link{
		cfg: cfg, members: map[string]context.CancelFunc{}, live: map[string]*session{},
		statuses: map[string]*wherryv1.PodStatus{}, sequence: map[string]uint64{}, wake: make(chan struct{}),
	}
}

// Know sets what the node has saved: the members' addresses, and the revision of its assignment (0 for
// no assignment). Link ignores older assignments, even complete ones, because a member that was
// partitioned for a long time may send one. Call Know before Run.
func (l *Link) Know(addresses []string, revision uint64) {
	for _, a := range addresses {
		if !slices.Contains(l.cfg.Members, a) {
			l.cfg.Members = append(l.cfg.Members, a)
		}
	}
	l.revision = revision
	l.held = revision > 0
}

// Run maintains a session with every member until ctx ends.
func (l *Link) Run(ctx context.Context) error {
	l.update(ctx, l.cfg.Members, true)
	if l.cfg.Seeds != nil {
		l.search(ctx)
	}
	<-ctx.Done()
	l.group.Wait()
	return nil
}

// update starts a session loop for each new member. If all is set, addresses is the complete list
// and the loops of other members end.
func (l *Link) update(ctx context.Context, addresses []string, all bool) {
	l.mu.Lock()
	if len(addresses) == 0 || ctx.Err() != nil {
		l.mu.Unlock()
		return
	}
	changed := false
	for addr, cancel := range l.members {
		if all && !slices.Contains(addresses, addr) {
			cancel()
			delete(l.members, addr)
			changed = true
		}
	}
	for _, addr := range addresses {
		if l.members[addr] != nil {
			continue
		}
		linkCtx, cancel := context.WithCancel(ctx)
		l.members[addr] = cancel
		changed = true
		l.group.Go(func() { l.runSessions(linkCtx, ctx, addr) })
	}
	known := slices.Sorted(maps.Keys(l.members))
	l.mu.Unlock()
	if changed {
		l.cfg.Handler.Members(known)
	}
}

// Synced reports whether the Handler has been given a full assignment since the start.
func (l *Link) Synced() bool {
	l.order.Lock()
	defer l.order.Unlock()
	return l.synced
}

// Connected reports whether any member can be reached.
func (l *Link) Connected() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.live) > 0
}

// Report queues the newest status of a pod. terminated means that nothing of the pod is left on the
// node, so its object may be deleted.
func (l *Link) Report(pod *corev1.Pod, status *corev1.PodStatus, terminated bool) error {
	if status.Size() > MaxStatus {
		status = abridged(status)
	}
	a, err := anyOf(status)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	uid := string(pod.UID)
	l.sequence[uid]++
	l.statuses[uid] = &wherryv1.PodStatus{
		Namespace: pod.Namespace, Name: pod.Name, Uid: uid, Sequence: l.sequence[uid], Status: a, Terminated: terminated,
	}
	l.wakeLocked()
	return nil
}

// MaxStatus limits the size of a pod's status in bytes. A message beyond the member's limit would end every session.
const MaxStatus = 1 << 20

// abridged returns a status without the parts whose size the pod's spec determines.
func abridged(s *corev1.PodStatus) *corev1.PodStatus {
	out := &corev1.PodStatus{
		Phase: s.Phase, Reason: s.Reason, Message: "The status of the containers is too large to be reported.", StartTime: s.StartTime,
		HostIP: s.HostIP, HostIPs: s.HostIPs, PodIP: s.PodIP, PodIPs: s.PodIPs, ObservedGeneration: s.ObservedGeneration,
	}
	for _, c := range s.Conditions {
		c.Message = ""
		out.Conditions = append(out.Conditions, c)
	}
	return out
}

// Pending reports whether a status of the pod awaits acknowledgement.
func (l *Link) Pending(uid string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.statuses[uid] != nil
}

// Forget drops the queued status of a pod that no longer exists.
func (l *Link) Forget(uid string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.statuses, uid)
	delete(l.sequence, uid)
}

// ReportNode queues the newest status of the node, and the annotations that the node keeps up to date. An
// empty value removes an annotation.
func (l *Link) ReportNode(status *corev1.NodeStatus, annotations map[string]string) error {
	a, err := anyOf(status)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.node = &wherryv1.NodeStatus{Status: a, Annotations: annotations}
	l.wakeLocked()
	return nil
}

// ReportRules reports the revision up to which the service rules are in place.
func (l *Link) ReportRules(revision uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rules = revision
	l.wakeLocked()
}

// PutEvents queues Events for the control plane. They are sent once, when a member can be reached.
func (l *Link) PutEvents(_ context.Context, events []*corev1.Event) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range events {
		a, err := anyOf(e)
		if err != nil {
			return err
		}
		l.events = append(l.events, &wherryv1.NodeEvent{Event: a})
	}
	if over := len(l.events) - maxEvents; over > 0 {
		l.events = l.events[over:]
		l.dropped += over
	}
	l.wakeLocked()
	return nil
}

// wakeLocked wakes the sessions' writers.
func (l *Link) wakeLocked() {
	close(l.wake)
	l.wake = make(chan struct{})
}

// acknowledged drops a stored status, unless a newer one is queued.
func (l *Link) acknowledged(a *wherryv1.StatusAck) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.statuses[a.GetUid()]; s != nil && s.GetSequence() == a.GetSequence() {
		delete(l.statuses, a.GetUid())
	}
}

// apply passes an update on if it is newer than the applied state. Each member sends its differences
// without gaps, so a difference that ends after the applied revision starts at or before that revision.
func (l *Link) apply(u Update) {
	l.order.Lock()
	defer l.order.Unlock()
	switch {
	case u.Revision < l.revision, u.Revision == l.revision && (!u.Full || l.synced):
		return
	case !u.Full && !l.held:
		return // a difference from a state that this node never had
	}
	l.revision = u.Revision
	l.held = true
	l.synced = l.synced || u.Full
	l.cfg.Handler.Apply(u)
}
