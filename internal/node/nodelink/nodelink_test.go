package nodelink

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// diary is a handler that records its calls.
type diary struct {
	lines []string
}

func (d *diary) Joined(Cluster)         {}
func (d *diary) Removed()               { d.lines = append(d.lines, "removed") }
func (d *diary) Members(addrs []string) { d.lines = append(d.lines, strings.Join(addrs, ",")) }
func (d *diary) Apply(u Update) {
	kind := "delta"
	if u.Full {
		kind = "full"
	}
	d.lines = append(d.lines, fmt.Sprintf("%s %d", kind, u.Revision))
}

func newLink() (*Link, *diary) {
	d := &diary{}
	return New(Config{Handler: d, Log: slog.New(slog.DiscardHandler)}), d
}

func TestUpdatesGoForward(t *testing.T) {
	full := func(n uint64) Update { return Update{Revision: n, Full: true} }
	delta := func(n uint64) Update { return Update{Revision: n} }
	tests := []struct {
		name  string
		known uint64
		come  []Update
		want  string
	}{
		{"in order", 0, []Update{full(5), delta(6), delta(9)}, "full 5,delta 6,delta 9"},
		{"three members, the first counts", 0, []Update{full(5), full(5), delta(6), full(5), delta(6), delta(6), delta(8)},
			"full 5,delta 6,delta 8"},
		{"late ones are ignored", 0, []Update{full(9), delta(7), full(8), delta(10)}, "full 9,delta 10"},
		{"a newer full set after a gap", 0, []Update{full(5), full(7)}, "full 5,full 7"},
		{"a difference to nothing", 0, []Update{delta(5), full(6)}, "full 6"},
		{"the checkpoint is newer", 9, []Update{full(7), delta(8), delta(10)}, "delta 10"},
		{"the checkpoint is as new", 9, []Update{full(9), full(9)}, "full 9"},
		{"the checkpoint is older", 9, []Update{full(12), delta(13)}, "full 12,delta 13"},
		{"the checkpoint went on before the first full set", 9, []Update{delta(10), full(10), full(10)}, "delta 10,full 10"},
	}
	for _, tt := range tests {
		l, d := newLink()
		l.Know(nil, tt.known)
		for _, u := range tt.come {
			l.updates.apply(u, dependents{})
		}
		if got := strings.Join(d.lines, ","); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

// sends renders what a session has to send now.
func (l *Link) sends(se *session, sent map[string]sending, node **internalv1.NodeStatus) string {
	var out []string
	batch, _ := l.nextBatch(se, sent, node)
	for _, m := range batch {
		switch m := m.GetMessage().(type) {
		case *internalv1.SessionRequest_PodStatus:
			text := fmt.Sprintf("%s#%d", m.PodStatus.GetUid(), m.PodStatus.GetSequence())
			if m.PodStatus.GetTerminated() {
				text += "!"
			}
			out = append(out, text)
		case *internalv1.SessionRequest_NodeStatus:
			out = append(out, "node")
		case *internalv1.SessionRequest_Event:
			out = append(out, "event")
		case *internalv1.SessionRequest_RulesApplied:
			out = append(out, fmt.Sprintf("rules#%d", m.RulesApplied.GetRevision()))
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestStatusIsSaidUntilAcknowledged(t *testing.T) {
	faketime.Test(t, statusIsSaid)
}

func statusIsSaid(t *testing.T) {
	l, _ := newLink()
	a, b := &session{l: l, addr: "a"}, &session{l: l, addr: "b"}
	say := func(uid string, terminated bool) {
		t.Helper()
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid)}}
		if err := l.Outbox.Report(pod, &corev1.PodStatus{}, terminated); err != nil {
			t.Fatal(err)
		}
	}
	sentA, sentB := map[string]sending{}, map[string]sending{}
	var nodeA, nodeB *internalv1.NodeStatus
	is := func(what string, se *session, want string) {
		t.Helper()
		sent, node := sentA, &nodeA
		if se == b {
			sent, node = sentB, &nodeB
		}
		if got := l.sends(se, sent, node); got != want {
			t.Errorf("%s: %s says %q, want %q", what, se.addr, got, want)
		}
	}
	say("x", false)
	is("nobody is primary", a, "")
	if !l.sessions.enter(a, false) {
		t.Error("without a known leader, information from a follower must be used")
	}
	if err := l.Outbox.ReportNode(&corev1.NodeStatus{}, nil); err != nil {
		t.Fatal(err)
	}
	if err := l.Outbox.PutEvents(t.Context(), []*corev1.Event{{}}); err != nil {
		t.Fatal(err)
	}
	is("first", a, "event node x#1")
	is("sent already", a, "")
	say("x", false)
	is("newer", a, "x#2")
	l.Outbox.acknowledged(&internalv1.StatusAck{Uid: "x", Sequence: 1})
	if !l.Outbox.Pending("x") {
		t.Error("an outdated acknowledgement removed the newer status")
	}
	// When the leader connects, it receives everything that is not acknowledged.
	if !l.sessions.enter(b, true) || l.sessions.lead(a, false) {
		t.Error("once the leader is known, only its information must be used")
	}
	is("no longer primary", a, "")
	is("new primary", b, "node x#2")
	sentB["x"] = sending{sequence: 2, at: time.Now().Add(-2 * repeatAfter)}
	is("repeated", b, "x#2")
	say("x", true)
	is("the end", b, "x#3!")
	l.Outbox.acknowledged(&internalv1.StatusAck{Uid: "x", Sequence: 3})
	is("acknowledged", b, "")
	if l.Outbox.Pending("x") || len(sentB) != 0 {
		t.Errorf("pending %v, sent %v", l.Outbox.Pending("x"), sentB)
	}
	l.ReportRules(7)
	is("rules", b, "rules#7")
	is("every member gets the rules", a, "rules#7")
	is("sent already", a, "")
	// The first session becomes primary again.
	say("y", false)
	l.sessions.leave(b)
	is("the other one takes over", a, "node y#1")
	l.Outbox.Forget("y")
	if l.Outbox.Pending("y") {
		t.Error("a forgotten status is still pending")
	}
}

// recorder is a stream that records when heartbeats are sent.
type recorder struct {
	grpc.BidiStreamingClient[internalv1.SessionRequest, internalv1.SessionResponse]
	begun time.Time
	at    []time.Duration
}

func (r *recorder) Context() context.Context { return context.Background() }

func (r *recorder) Send(m *internalv1.SessionRequest) error {
	if m.GetHeartbeat() != nil {
		r.at = append(r.at, time.Since(r.begun))
	}
	return nil
}

// TestHeartbeatInterval checks that a member can change the interval during a session.
func TestHeartbeatInterval(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l, _ := newLink()
		r := &recorder{begun: time.Now()}
		se := &session{l: l, stream: r}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- se.write(ctx) }()
		ask := func(millis int64) {
			ack := &internalv1.SessionResponse_HeartbeatAck{HeartbeatAck: &internalv1.HeartbeatAck{HeartbeatMillis: millis}}
			if err := se.handle(ctx, ctx, &internalv1.SessionResponse{Message: ack}); err != nil {
				t.Error(err)
			}
		}
		time.Sleep(5 * time.Second)
		ask(1000)
		time.Sleep(5500 * time.Millisecond)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if want := []time.Duration{4 * time.Second, 8 * time.Second, 9 * time.Second, 10 * time.Second}; !slices.Equal(r.at, want) {
			t.Errorf("heartbeats at %v, want %v", r.at, want)
		}
	})
}

// TestRemovalWakesSessions checks that every session checks at once whether its member was removed.
func TestRemovalWakesSessions(t *testing.T) {
	l, d := newLink()
	l.cfg.Removed = func(keys []string) { d.lines = append(d.lines, keys...) }
	_, wake := l.nextBatch(&session{l: l}, nil, new(*internalv1.NodeStatus))
	l.remove(nil)
	select {
	case <-wake:
		t.Error("the sessions wake although no member was removed")
	default:
	}
	l.remove([]string{"c2"})
	select {
	case <-wake:
	default:
		t.Error("the sessions do not wake")
	}
	if !slices.Equal(d.lines, []string{"c2"}) {
		t.Errorf("passed on are %q", d.lines)
	}
}

func TestEventsWaitInOrder(t *testing.T) {
	l, _ := newLink()
	for n := range maxEvents + 10 {
		e := &corev1.Event{}
		e.Name = fmt.Sprintf("e%04d", n)
		if err := l.Outbox.PutEvents(t.Context(), []*corev1.Event{e}); err != nil {
			t.Fatal(err)
		}
	}
	se := &session{l: l, addr: "a"}
	l.sessions.enter(se, true)
	var node *internalv1.NodeStatus
	batch, _ := l.nextBatch(se, map[string]sending{}, &node)
	if len(batch) != maxEvents {
		t.Fatalf("%d events wait, want the newest %d", len(batch), maxEvents)
	}
	l.Outbox.unsent(batch[5:])
	second, _ := l.nextBatch(se, map[string]sending{}, &node)
	if len(second) != maxEvents-5 {
		t.Fatalf("%d events of the interrupted batch are queued again", len(second))
	}
	e := &corev1.Event{}
	if err := api.FromAny(second[0].GetEvent().GetEvent(), e); err != nil || e.Name != "e0015" {
		t.Errorf("first is %s, %v", e.Name, err)
	}
}

// TestLargeStatus checks that a pod's status never exceeds the size of a message, which would end every session.
func TestLargeStatus(t *testing.T) {
	l, _ := newLink()
	long := strings.Repeat("x", 3<<19)
	status := &corev1.PodStatus{Phase: corev1.PodPending, ContainerStatuses: []corev1.ContainerStatus{{
		Image: long, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Message: long + long}},
	}}}
	if err := l.Outbox.Report(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "x"}}, status, false); err != nil {
		t.Fatal(err)
	}
	var got corev1.PodStatus
	if err := got.Unmarshal(l.Outbox.statuses["x"].GetStatus().GetValue()); err != nil || got.Size() > MaxStatus ||
		got.Phase != corev1.PodPending {
		t.Errorf("queued %d bytes with the phase %q, %v", got.Size(), got.Phase, err)
	}
}
