// Package dispatch is the control plane's end of the node sessions. It sends each node its
// assignment, and receives heartbeats and status. Server.Client calls a node through the tunnel of its
// session; the packages in nodecalls use it.
//
// Invariants: a node always receives the state at one revision, either in full or as a delta from
// the previous revision of the same session. A status is acknowledged after its commit, or when it
// can never be stored.
package dispatch

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
)

// missed is the number of heartbeat intervals for which a new leader trusts its own record of a node's
// last heartbeat. Together they must be shorter than the grace period.
const missed = 5

// Format is the version of the session format that this package speaks.
const Format = 1

// APIWriter is the API through which a session writes, as the node's own user.
type APIWriter interface {
	// RegisterNode creates the Node object, or updates the labels and status of the existing one.
	RegisterNode(ctx context.Context, node *corev1.Node) (api.Object, error)
	// ReportPod stores the status that the node reports. Conditions owned by other components are
	// retained.
	ReportPod(ctx context.Context, namespace, name, uid string, status *corev1.PodStatus) error
	ReportNode(ctx context.Context, report *corev1.Node) error
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
	PutEvents(ctx context.Context, events []*corev1.Event) error
}

// Cluster is the cluster configuration that nodes need.
type Cluster struct {
	Domain, DNS, PodCIDR, ServiceCIDR string
}

// Config configures a Server.
type Config struct {
	Store store.Store
	// As returns the API as seen by a user.
	As func(api.User) APIWriter
	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)
	// AwaitIngress waits until the ingressd pods on the nodes that present accepts have applied the endpoint
	// slices of a namespace up to a revision. It may be nil.
	AwaitIngress func(ctx context.Context, namespace string, revision uint64, present func(node string) bool) error
	// Leader reports whether this member leads. Members returns host:port of all members.
	Leader  func() bool
	Members func() []string
	Cluster Cluster
	// CAs returns the cluster's CAs as this member knows them; nodes adopt them.
	CAs func() []byte
	// Removed returns the keys of members that were removed from the cluster; nodes refuse them.
	Removed func() []string
	// Rewound returns the revision of the latest restore, recovery or takeover, or 0: cluster.Rewound. It may be nil.
	Rewound func(*store.Snapshot) uint64
	// TokenKey returns the id of the key that signs service account tokens.
	TokenKey func() string
	// Wait is how long a call waits for a node without a session. After a controld restart, all
	// nodes reconnect within a few seconds.
	Wait time.Duration
	// Heartbeat returns the interval at which nodes should send heartbeats; nil means 4 seconds.
	Heartbeat func() time.Duration
	// Slow is how long a node may leave its messages unread before its session is closed; 0 means 30
	// seconds.
	Slow time.Duration
	// Idle is how long a tunnel stays open without a call; 0 means 30 seconds.
	Idle time.Duration
	Log  *slog.Logger
}

// Server implements internalv1.NodesServer.
type Server struct {
	internalv1.UnimplementedNodesServer
	cfg     Config
	encoder assignment.Encoder // shared by the sessions
	router  *router

	started, sent, received atomic.Uint64 // sessions and messages

	mu       sync.Mutex
	sessions map[string]*session
	entered  chan struct{} // closed and replaced when a session starts
	seen     map[string]time.Time
	since    time.Time         // when this member became the leader
	rules    map[string]*rules // by node
}

// New makes a server.
func New(cfg Config) *Server {
	if cfg.Heartbeat == nil {
		cfg.Heartbeat = func() time.Duration { return 4 * time.Second }
	}
	s := &Server{
		cfg: cfg, sessions: map[string]*session{}, entered: make(chan struct{}), seen: map[string]time.Time{},
		rules: map[string]*rules{},
	}
	s.router = &router{store: cfg.Store, encoder: &s.encoder, log: s.cfg.Log}
	return s
}

// Lead tells the server that this member has become the leader. The grace period restarts for nodes
// without a recent heartbeat here, because their heartbeats may have reached other members.
func (s *Server) Lead() {
	recent := missed * s.cfg.Heartbeat()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = time.Now()
	maps.DeleteFunc(s.seen, func(_ string, at time.Time) bool { return s.since.Sub(at) > recent })
}

// LastSeen returns the time of a node's last heartbeat or, without a recent heartbeat, the time at
// which this member became the leader.
func (s *Server) LastSeen(node string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastSeenLocked(node)
}

func (s *Server) lastSeenLocked(node string) time.Time {
	if t, ok := s.seen[node]; ok {
		return t
	}
	return s.since
}

// LastHeartbeat returns the time of a node's last heartbeat to this member, which need not be the
// leader: nodes send heartbeats to every member. ok is false if no heartbeat has arrived.
func (s *Server) LastHeartbeat(node string) (at time.Time, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, ok = s.seen[node]
	return at, ok
}

func (s *Server) recordHeartbeat(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen[node] = time.Now()
}

// session returns the session of a node, or nil.
func (s *Server) session(node string) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions[node]
}

// Connected reports whether a node has a session with this member.
func (s *Server) Connected(node string) bool { return s.session(node) != nil }

// Nodes lists the nodes that have a session with this member.
func (s *Server) Nodes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.sessions))
}

func (s *Server) enter(se *session) {
	s.started.Add(1)
	s.mu.Lock()
	old := s.sessions[se.node]
	s.sessions[se.node] = se
	close(s.entered)
	s.entered = make(chan struct{})
	s.mu.Unlock()
	if old != nil {
		old.cancel() // the node reconnected, so the older stream is dead
	}
}

func (s *Server) leave(se *session) {
	defer se.endCalls()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[se.node] == se {
		delete(s.sessions, se.node)
	}
}
