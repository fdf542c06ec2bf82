package nodelink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/pki"
)

const (
	// heartbeatEvery is the heartbeat interval if the member does not set one, and silentFor is how
	// long a member may be silent before its session is closed.
	heartbeatEvery = 4 * time.Second
	silentFor      = 12 * time.Second
	firstPause     = 100 * time.Millisecond
	lastPause      = 3 * time.Second
	// repeatAfter is the time after which an unacknowledged status is sent again.
	repeatAfter = 5 * time.Second
)

// session is a stream to one member.
type session struct {
	l      *Link
	addr   string
	conn   *grpc.ClientConn
	stream grpc.BidiStreamingClient[internalv1.SessionRequest, internalv1.SessionResponse]
	send   sync.Mutex
	// partial collects the messages of one delta.
	partial    *Update
	dependents dependents
	// ignored records the unknown parts of a newer member's messages, so that each is logged once.
	ignored map[string]bool
	every   atomic.Int64 // heartbeat interval in milliseconds that the member asked for, or 0
	rules   uint64       // the revision of the service rules that the member knows; only write uses it
}

// runSessions runs sessions with one member, one after another, until ctx ends. Only the first of
// several consecutive failures is logged as a warning.
func (l *Link) runSessions(ctx, linkCtx context.Context, addr string) {
	severity := slog.LevelWarn
	retry := backoff.Backoff{First: firstPause, Last: lastPause}
	for ctx.Err() == nil {
		began := time.Now()
		err := l.session(ctx, linkCtx, addr)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, apierr.ErrUnauthorized) && errors.Is(err, pki.ErrRemoved) {
			l.cfg.Handler.Removed()
		}
		if time.Since(began) > 10*time.Second {
			retry.Reset()
			severity = slog.LevelWarn
		}
		pause := retry.Next()
		faults.Unlisted(l.cfg.Log).Log(ctx, severity, "session to a control plane member ended", "member", addr, "retry", pause, "err", err)
		severity = slog.LevelDebug
		t := time.NewTimer(pause/2 + rand.N(pause))
		select {
		case <-ctx.Done():
		case <-t.C:
		}
		t.Stop()
	}
}

// session runs one session, from hello to its end.
func (l *Link) session(ctx, linkCtx context.Context, addr string) error {
	conn, err := l.cfg.Dial(addr)
	if err != nil {
		return fmt.Errorf("dial %s: %w", addr, err)
	}
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(silentFor, func() { cancel(fmt.Errorf("no message from %s for %s", addr, silentFor)) })
	defer silent.Stop()
	stream, err := internalv1.NewNodesClient(conn).Session(ctx)
	if err != nil {
		return err
	}
	se := &session{l: l, addr: addr, conn: conn, stream: stream, ignored: map[string]bool{}}
	if err := se.hello(); err != nil {
		return err
	}
	defer l.sessions.leave(se)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel(nil)
	for started := false; ; started = true {
		m, err := stream.Recv()
		if err != nil {
			if cause := context.Cause(ctx); cause != nil {
				return cause
			}
			return err
		}
		silent.Stop()                            // a slow update must not end the session and its heartbeats
		if err := se.checkMember(); err != nil { // a member that does not read keeps the writer from checking
			return err
		}
		if err := se.handle(ctx, linkCtx, m); err != nil {
			return err
		}
		silent.Reset(silentFor)
		if !started {
			writer.Go(func() { cancel(se.write(ctx)) })
		}
	}
}

// checkMember returns an error if the session's member was removed.
func (se *session) checkMember() error {
	if se.l.cfg.Refused == nil {
		return nil
	}
	return se.l.cfg.Refused(se.stream.Context())
}

func (se *session) hello() error {
	l := se.l
	reg, err := anyOf(l.cfg.Describe())
	if err != nil {
		return err
	}
	revision, _ := l.updates.progress()
	h := &internalv1.Hello{Format: Format, Node: l.cfg.Node, BootId: l.cfg.BootID, Revision: revision,
		Registration: reg, Level: uint32(level.Newest)}
	return se.push(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Hello{Hello: h}})
}

func (se *session) push(m *internalv1.SessionRequest) error {
	se.send.Lock()
	defer se.send.Unlock()
	return se.stream.Send(m)
}

// ignore logs, once per session, that this node has skipped something that only newer versions know.
func (se *session) ignore(what string) {
	if what != "" && !se.ignored[what] {
		se.ignored[what] = true
		se.l.cfg.Log.Info("ignored an unknown field of a message", "member", se.addr, "what", what)
	}
}

func (se *session) handle(ctx, linkCtx context.Context, m *internalv1.SessionResponse) error {
	se.ignore(level.Unknown(m))
	switch m := m.GetMessage().(type) {
	case *internalv1.SessionResponse_Welcome:
		w := m.Welcome
		if w.GetFormat() != Format {
			return fmt.Errorf("%s speaks session format %d, this node %d; upgrade the older side", se.addr, w.GetFormat(), Format)
		}
		se.every.Store(w.GetHeartbeatMillis())
		se.l.adopt(w.GetCa())
		se.l.remove(w.GetRemovedMembers())
		se.l.cfg.Handler.Joined(Cluster{NodeUID: w.GetNodeUid(), Domain: w.GetClusterDomain(), DNS: w.GetClusterDns(),
			PodCIDR: w.GetPodCidr(), ServiceCIDR: w.GetServiceCidr()})
		if se.l.sessions.enter(se, w.GetLeader()) {
			se.l.update(linkCtx, w.GetMembers(), w.GetLeader())
			se.l.signs(w.GetTokenKey())
		}
	case *internalv1.SessionResponse_HeartbeatAck:
		se.every.Store(m.HeartbeatAck.GetHeartbeatMillis())
		se.l.adopt(m.HeartbeatAck.GetCa())
		se.l.remove(m.HeartbeatAck.GetRemovedMembers())
		if se.l.sessions.lead(se, m.HeartbeatAck.GetLeader()) {
			se.l.update(linkCtx, m.HeartbeatAck.GetMembers(), m.HeartbeatAck.GetLeader())
			se.l.signs(m.HeartbeatAck.GetTokenKey())
		}
	case *internalv1.SessionResponse_Delta:
		return se.delta(m.Delta)
	case *internalv1.SessionResponse_StatusAck:
		se.l.Outbox.acknowledged(m.StatusAck)
	case *internalv1.SessionResponse_OpenTunnel:
		se.l.group.Go(func() { se.serveTunnel(ctx) }) // the next session does not wait for it
	}
	return nil
}

// adopt passes on the cluster's CAs if the message contains them.
func (l *Link) adopt(cas []byte) {
	if len(cas) == 0 || l.cfg.Adopt == nil {
		return
	}
	faults.Set(l.cfg.Log, "adopt the cluster's CA failed", l.cfg.Adopt(cas))
}

// remove passes on the keys of removed members, and ends the sessions with these members.
func (l *Link) remove(members []string) {
	if len(members) == 0 || l.cfg.Removed == nil {
		return
	}
	l.cfg.Removed(members)
	l.changed.send() // every session's writer checks its member
}

// signs passes on the id of the key that signs service account tokens.
func (l *Link) signs(tokenKey string) {
	if tokenKey != "" && l.cfg.TokenKey != nil {
		l.cfg.TokenKey(tokenKey)
	}
}

func (se *session) delta(d *internalv1.Delta) error {
	part, err := Decode(d)
	if err != nil {
		return err
	}
	for _, kind := range part.Unknown {
		se.ignore(kind)
	}
	if se.partial == nil {
		se.partial = part
	} else {
		se.partial.Put = append(se.partial.Put, part.Put...)
		se.partial.Remove = append(se.partial.Remove, part.Remove...)
	}
	if d.GetMore() {
		return nil
	}
	u := *se.partial
	se.partial = nil
	if se.dependents == nil {
		se.dependents = dependents{}
	}
	se.l.updates.apply(u, se.dependents)
	return nil
}

// write sends heartbeats and everything new until ctx ends. Only the primary session sends status
// and events; every session reports the service rules.
func (se *session) write(ctx context.Context) error {
	heartbeat := time.NewTimer(se.heartbeatEvery())
	defer heartbeat.Stop()
	sent := map[string]sending{}
	var node *internalv1.NodeStatus
	for n := uint64(1); ; {
		batch, wake := se.l.nextBatch(se, sent, &node)
		if err := se.checkMember(); err != nil {
			se.l.Outbox.unsent(batch)
			return err
		}
		for i, m := range batch {
			if err := se.push(m); err != nil {
				se.l.Outbox.unsent(batch[i:])
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		case <-heartbeat.C:
			heartbeat.Reset(se.heartbeatEvery())
			if err := se.push(se.l.heartbeat(n)); err != nil {
				return err
			}
			n++
		}
	}
}

// maxProblem limits the text of a problem in a heartbeat, in characters.
const maxProblem = 500

func (l *Link) heartbeat(sequence uint64) *internalv1.SessionRequest {
	h := &internalv1.Heartbeat{Sequence: sequence, Time: time.Now().Unix()}
	if l.cfg.FullClaims != nil {
		h.FullClaims = l.cfg.FullClaims()
	}
	if l.cfg.Applied != nil {
		applied, problem := l.cfg.Applied()
		h.Applied = applied
		h.Problem = strings.ToValidUTF8(fmt.Sprintf("%.*s", maxProblem, problem), "?")
	}
	return &internalv1.SessionRequest{Message: &internalv1.SessionRequest_Heartbeat{Heartbeat: h}}
}

func (se *session) heartbeatEvery() time.Duration {
	return cmp.Or(time.Duration(se.every.Load())*time.Millisecond, heartbeatEvery)
}

// nextBatch returns the messages that the session has yet to send, and a channel that is closed
// when there may be more.
func (l *Link) nextBatch(
	se *session, sent map[string]sending, node **internalv1.NodeStatus,
) ([]*internalv1.SessionRequest, <-chan struct{}) {
	changed := l.changed.next()
	var out []*internalv1.SessionRequest
	if rules := l.rules.Load(); se.rules != rules {
		se.rules = rules
		out = append(out, &internalv1.SessionRequest{
			Message: &internalv1.SessionRequest_RulesApplied{RulesApplied: &internalv1.RulesApplied{Revision: rules}},
		})
	}
	isPrimary := l.sessions.ifPrimary(se, func() { out = append(out, l.Outbox.take(sent, node)...) })
	if !isPrimary { // it starts over if it becomes primary
		clear(sent)
		*node = nil
	}
	return out, changed
}

func anyOf(m interface{ Marshal() ([]byte, error) }) (*anypb.Any, error) { return api.ToAny(m) }
