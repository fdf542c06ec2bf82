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
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
)

// Format is the version of the session format that this package speaks.
const Format = 1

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
	Service internalv1.NodeServer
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
	// API makes the node's calls to the control plane.
	API *Client
	// Outbox takes the statuses and Events that the node reports.
	Outbox *Outbox

	cfg      Config
	members  memberLoops
	sessions *sessionSet
	updates  sequencer
	rules    atomic.Uint64 // the revision up to which the service rules are in place
	changed  *broadcast    // the sessions have changed, or have something to send
	group    sync.WaitGroup
}

// New makes a link.
func New(cfg Config) *Link {
	changed := &broadcast{}
	sessions := &sessionSet{changed: changed, live: map[string]*session{}}
	return &Link{
		API:      &Client{sessions: sessions},
		Outbox:   newOutbox(changed, cfg.Log),
		cfg:      cfg,
		members:  memberLoops{stops: map[string]context.CancelFunc{}},
		sessions: sessions,
		updates:  sequencer{handler: cfg.Handler},
		changed:  changed,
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
	l.updates.resumeAt(revision)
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
	dialled, changed := l.members.update(ctx, addresses, all, func(loopCtx context.Context, addr string) {
		l.group.Go(func() { l.runSessions(loopCtx, ctx, addr) })
	})
	if changed {
		l.cfg.Handler.Members(dialled)
	}
}

// Synced reports whether the Handler has been given a full assignment since the start.
func (l *Link) Synced() bool {
	_, synced := l.updates.progress()
	return synced
}

// Connected reports whether any member can be reached.
func (l *Link) Connected() bool { return l.sessions.connected() }

// ReportRules reports to every member the revision up to which the service rules are in place.
func (l *Link) ReportRules(revision uint64) {
	l.rules.Store(revision)
	l.changed.send()
}

// LeaveServices waits until no node sends new connections for a Service to a terminating pod, or
// until ctx ends. It returns an error if no control plane member can answer.
func (l *Link) LeaveServices(ctx context.Context, pod *corev1.Pod) error {
	for {
		conn, err := l.sessions.primaryConn()
		if err != nil {
			return err
		}
		_, err = internalv1.NewNodesClient(conn).LeaveServices(ctx,
			&internalv1.LeaveServicesRequest{PodNamespace: pod.Namespace, PodUid: string(pod.UID)})
		if err == nil || ctx.Err() != nil {
			return err
		}
		select { // the member may be restarting; another one takes over
		case <-ctx.Done():
			return err
		case <-time.After(firstPause):
		}
	}
}
