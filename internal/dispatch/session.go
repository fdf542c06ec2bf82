package dispatch

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// helloTimeout bounds the time until the first message of a connection, silentFor the time between
	// later messages.
	helloTimeout = 10 * time.Second
	silentFor    = time.Minute
	// downQueue bounds the messages that wait for a slow node. If the queue stays full, the session
	// ends and the node starts over with a full set.
	downQueue = 256
	// pausePerNode, times the number of nodes, is the pause after a delta about other nodes. Nodes that join
	// meanwhile share the next delta, so all sessions together send at most 5,000 such deltas per second.
	pausePerNode = 200 * time.Microsecond
)

// session is one node's stream to this controld.
type session struct {
	s      *Server
	node   string
	user   api.User
	writer APIWriter
	stream grpc.BidiStreamingServer[internalv1.SessionRequest, internalv1.SessionResponse]
	cancel context.CancelFunc
	down   chan *internalv1.SessionResponse
	status *reports
	rules  *rules
	// ignored holds the unknown fields from a newer node that were already logged. Only the
	// reader goroutine uses it.
	ignored map[string]bool
	cas     []byte   // the cluster's CAs as last sent to the node; used by the reader only
	gone    []string // the keys of removed members, likewise

	mu     sync.Mutex
	tunnel *tunnel // nil while the node is not being called
	ended  bool
}

// Session implements internalv1.NodesServer.
func (s *Server) Session(stream grpc.BidiStreamingServer[internalv1.SessionRequest, internalv1.SessionResponse]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	u, err := s.cfg.Identify(ctx)
	if err != nil {
		return err
	}
	node, ok := authz.NodeName(u)
	if !ok {
		return apierr.Forbidden("nodes", "", fmt.Errorf("sessions are for nodes, and %q is not a node", u.Name))
	}
	silent := time.AfterFunc(helloTimeout, cancel)
	defer silent.Stop()
	first, err := receive(ctx, stream)
	if err != nil {
		return err
	}
	hello := first.GetHello()
	if err := checkHello(hello, node); err != nil {
		return err
	}
	se := &session{
		s: s, node: node, user: u, writer: s.cfg.As(u), stream: stream, cancel: cancel,
		rules: s.rulesOf(node),
		down:  make(chan *internalv1.SessionResponse, downQueue), ignored: map[string]bool{},
	}
	se.status = newReports(se)
	return se.run(ctx, hello, silent)
}

func checkHello(h *internalv1.Hello, node string) error {
	switch {
	case h == nil:
		return apierr.BadRequest("the first message of a session must be hello")
	case h.GetFormat() != Format:
		return apierr.BadRequest("hello.format %d is not supported, only %d; upgrade the older side", h.GetFormat(), Format)
	case h.GetNode() != node:
		return apierr.BadRequest("hello.node %q is not the node of the certificate, %q", h.GetNode(), node)
	}
	return nil
}

// receive waits for a message or the end of ctx. Recv alone returns only when the stream ends.
func receive(
	ctx context.Context, stream grpc.BidiStreamingServer[internalv1.SessionRequest, internalv1.SessionResponse],
) (*internalv1.SessionRequest, error) {
	type result struct {
		m   *internalv1.SessionRequest
		err error
	}
	got := make(chan result, 1)
	go func() { // ends with the stream, which ends when the handler returns
		m, err := stream.Recv()
		got <- result{m, err}
	}()
	select {
	case <-ctx.Done():
		return nil, apierr.New(apierr.ErrTimeout, "no message from the node for %s", helloTimeout)
	case r := <-got:
		return r.m, r.err
	}
}

// run registers the node, welcomes it, and runs the session's three loops until one of them ends.
func (se *session) run(ctx context.Context, hello *internalv1.Hello, silent *time.Timer) error {
	node, err := se.register(ctx, hello)
	if err != nil {
		return err
	}
	se.down <- &internalv1.SessionResponse{Message: &internalv1.SessionResponse_Welcome{Welcome: se.welcome(node)}}
	se.s.recordHeartbeat(se.node) // first, so that no call takes the new session for a silent one
	se.s.enter(se)
	se.rules.begin()
	defer se.s.leave(se)
	se.s.cfg.Log.Info("node connected", "node", se.node)
	defer se.s.cfg.Log.Info("node disconnected", "node", se.node)

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Both goroutines may block in the stream. They end with the stream, when the handler returns.
	go func() { cancel(se.send(ctx)) }()
	go func() { cancel(guard.Call(se.s.cfg.Log, func() error { return se.readMessages(ctx, silent) })) }()
	cancel(se.sendAssignment(ctx))
	se.status.wait()
	if err := context.Cause(ctx); !errors.Is(err, io.EOF) && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

func (se *session) register(ctx context.Context, hello *internalv1.Hello) (*corev1.Node, error) {
	want := &corev1.Node{}
	if err := api.FromAny(hello.GetRegistration(), want); err != nil {
		return nil, apierr.BadRequest("hello.registration: %v", err)
	}
	want.Name = se.node
	snap, err := se.s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	supported := level.Level(hello.GetLevel())
	if err := supported.Check(snap.Level()); err != nil {
		return nil, apierr.New(apierr.ErrConflict, "%w", err)
	}
	metav1.SetMetaDataAnnotation(&want.ObjectMeta, level.Annotation, supported.String())
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	obj, err := se.writer.RegisterNode(ctx, want)
	if err != nil {
		return nil, err
	}
	return obj.(*corev1.Node), nil
}

func (se *session) welcome(n *corev1.Node) *internalv1.Welcome {
	c := se.s.cfg.Cluster
	return &internalv1.Welcome{
		Ca: se.changedCAs(), RemovedMembers: se.changedRemoved(),
		Format: Format, NodeUid: string(n.UID), Leader: se.s.cfg.Leader(), Members: se.s.cfg.Members(),
		ClusterDomain: c.Domain, ClusterDns: c.DNS, PodCidr: c.PodCIDR, ServiceCidr: c.ServiceCIDR,
		HeartbeatMillis: se.s.cfg.Heartbeat().Milliseconds(),
	}
}

// changedCAs returns the cluster's CAs if they changed since they were last sent to the node, and
// nil otherwise.
func (se *session) changedCAs() []byte {
	if se.s.cfg.CAs == nil {
		return nil
	}
	now := se.s.cfg.CAs()
	if bytes.Equal(now, se.cas) {
		return nil
	}
	se.cas = now
	return now
}

// changedRemoved returns the keys of removed members if they changed since they were last sent to
// the node, and nil otherwise.
func (se *session) changedRemoved() []string {
	if se.s.cfg.Removed == nil {
		return nil
	}
	now := se.s.cfg.Removed()
	if slices.Equal(now, se.gone) {
		return nil
	}
	se.gone = now
	return now
}

func (se *session) tokenKey() string {
	if se.s.cfg.TokenKey == nil {
		return ""
	}
	return se.s.cfg.TokenKey()
}

// push queues a message for the node. It fails, which ends the session, if the node does not read.
func (se *session) push(ctx context.Context, m *internalv1.SessionResponse) error {
	t := time.NewTimer(cmp.Or(se.s.cfg.Slow, 30*time.Second))
	defer t.Stop()
	select {
	case se.down <- m:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return apierr.New(apierr.ErrTimeout, "node %q does not read its session", se.node)
	}
}

// send writes the queued messages. It is the stream's only sender.
func (se *session) send(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case m := <-se.down:
			if err := se.stream.Send(m); err != nil {
				return err
			}
			se.s.sent.Add(1)
		}
	}
}

// sendAssignment sends the node's assignment in full, then its changes. If the watch expires, it
// starts over, at most once a second: a flood of large writes can make every watch expire.
func (se *session) sendAssignment(ctx context.Context) error {
	for {
		began := time.Now()
		if err := se.follow(ctx); !errors.Is(err, apierr.ErrExpired) {
			return err
		}
		if !wake.Sleep(ctx, time.Second-time.Since(began)) {
			return ctx.Err()
		}
	}
}

func (se *session) follow(ctx context.Context) error {
	in, err := se.s.router.subscribe(ctx, se.node)
	if err != nil {
		return err
	}
	defer se.s.router.unsubscribe(in)
	first, err := se.s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	t := newTracker(se.node, &se.s.encoder)
	from := first.Revision()
	se.rules.lag.compute()
	all := t.full(first)
	se.rules.lag.computed(from, false)
	if err := se.deltas(ctx, t.messages(from, true, all)); err != nil {
		return err
	}
	se.rules.wasSent(from, all)
	for {
		events, upTo, err := in.next(ctx, from)
		if err != nil {
			return err
		}
		snap, err := se.s.cfg.Store.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			return err
		}
		se.rules.lag.compute()
		d := t.delta(snap, events)
		empty := len(d.put)+len(d.remove) == 0
		se.rules.lag.computed(upTo, empty)
		if !empty {
			if err := se.deltas(ctx, t.messages(upTo, false, d)); err != nil {
				return err
			}
		}
		se.rules.wasSent(upTo, d)
		if slices.ContainsFunc(d.put, func(r *api.Record) bool { return r.Resource == "nodes" && r.Name != se.node }) {
			select {
			case <-time.After(time.Duration(snap.Count("nodes", "")) * pausePerNode):
			case <-ctx.Done():
			}
		}
	}
}

func (se *session) deltas(ctx context.Context, list []*internalv1.Delta) error {
	for _, d := range list {
		if err := se.push(ctx, &internalv1.SessionResponse{Message: &internalv1.SessionResponse_Delta{Delta: d}}); err != nil {
			return err
		}
	}
	return nil
}

// readMessages handles the node's messages.
func (se *session) readMessages(ctx context.Context, silent *time.Timer) error {
	for {
		silent.Reset(silentFor)
		m, err := se.stream.Recv()
		if err != nil {
			return err
		}
		se.s.received.Add(1)
		if err := se.handle(ctx, m); err != nil {
			return err
		}
	}
}

func (se *session) handle(ctx context.Context, m *internalv1.SessionRequest) error {
	if what := level.Unknown(m); what != "" && !se.ignored[what] {
		se.ignored[what] = true
		se.s.cfg.Log.Info("ignored an unknown field of a message", "node", se.node, "what", what)
	}
	switch m := m.GetMessage().(type) {
	case *internalv1.SessionRequest_Heartbeat:
		se.s.recordHeartbeat(se.node)
		se.rules.lag.heartbeat(m.Heartbeat.GetApplied(), m.Heartbeat.GetProblem())
		se.rules.lag.recordVitals(m.Heartbeat)
		se.rules.update(func() { se.rules.heard = time.Now() })
		ack := &internalv1.HeartbeatAck{
			Ca: se.changedCAs(), RemovedMembers: se.changedRemoved(), TokenKey: se.tokenKey(),
			Sequence: m.Heartbeat.GetSequence(), Leader: se.s.cfg.Leader(), Members: se.s.cfg.Members(),
			HeartbeatMillis: se.s.cfg.Heartbeat().Milliseconds(),
		}
		return se.push(ctx, &internalv1.SessionResponse{Message: &internalv1.SessionResponse_HeartbeatAck{HeartbeatAck: ack}})
	case *internalv1.SessionRequest_PodStatus:
		se.status.put(ctx, m.PodStatus)
	case *internalv1.SessionRequest_NodeStatus:
		report := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: se.node, Annotations: m.NodeStatus.GetAnnotations()}}
		if err := api.FromAny(m.NodeStatus.GetStatus(), &report.Status); err != nil {
			return apierr.BadRequest("node_status: %v", err)
		}
		se.status.putNode(ctx, report)
	case *internalv1.SessionRequest_Event:
		e := &corev1.Event{}
		if err := api.FromAny(m.Event.GetEvent(), e); err != nil {
			return apierr.BadRequest("event: %v", err)
		}
		se.status.putEvent(ctx, e)
	case *internalv1.SessionRequest_RulesApplied:
		se.rules.update(func() { se.rules.applied = m.RulesApplied.GetRevision() })
	}
	return nil
}
