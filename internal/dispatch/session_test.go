package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// noAPIWriter lets a node register and refuses everything else.
type noAPIWriter struct{ dispatch.APIWriter }

func (noAPIWriter) RegisterNode(_ context.Context, n *corev1.Node) (api.Object, error) { return n, nil }

// member is a controld that a test talks to as a node.
type member struct {
	t     *testing.T
	codec *api.Codec
	store *store.Local
	nodes *dispatch.Server
	node  internalv1.NodesClient
	// removed has the keys of removed members.
	removed atomic.Pointer[[]string]
	log     *logBuffer
}

// logBuffer is a buffer that the server's goroutines write to.
type logBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func newMember(t *testing.T, user api.User) *member {
	t.Helper()
	return newMemberWith(t, user, func(*dispatch.Config) {})
}

// newMemberWith is newMember with a changed configuration.
func newMemberWith(t *testing.T, user api.User, change func(*dispatch.Config)) *member {
	t.Helper()
	testkit.Leaks(t)
	codec := api.NewCodec(kinds.Table(), 1<<20)
	m := &member{t: t, codec: codec, store: store.NewLocal(codec), log: &logBuffer{}}
	m.removed.Store(new([]string))
	cfg := dispatch.Config{
		Store: m.store, As: func(api.User) dispatch.APIWriter { return noAPIWriter{} },
		Identify: func(context.Context) (api.User, error) { return user, nil },
		Leader:   func() bool { return true }, Members: func() []string { return []string{"c1:7443"} },
		Removed: func() []string { return *m.removed.Load() },
		Cluster: dispatch.Cluster{Domain: "cluster.local"}, Log: slog.New(slog.NewTextHandler(m.log, nil)),
	}
	change(&cfg)
	m.nodes = dispatch.New(cfg)
	conn := testkit.GRPC(t, func(srv *grpc.Server) { internalv1.RegisterNodesServer(srv, m.nodes) })
	m.node = internalv1.NewNodesClient(conn)
	return m
}

func n1() api.User { return api.User{Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}} }

type stream = grpc.BidiStreamingClient[internalv1.SessionRequest, internalv1.SessionResponse]

func (m *member) hello(h *internalv1.Hello) stream {
	m.t.Helper()
	if h.GetRegistration() == nil {
		a, err := api.ToAny(&corev1.Node{})
		if err != nil {
			m.t.Fatal(err)
		}
		h.Registration = a
	}
	return m.say(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Hello{Hello: h}})
}

func (m *member) say(r *internalv1.SessionRequest) stream {
	m.t.Helper()
	s, err := m.node.Session(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	// Ignore the end of the stream here: the next Recv returns the reason.
	if err := s.Send(r); err != nil && !errors.Is(err, io.EOF) {
		m.t.Fatal(err)
	}
	return s
}

// welcomed returns a session after its welcome and first full delta.
func (m *member) welcomed() stream {
	m.t.Helper()
	s := m.hello(&internalv1.Hello{Format: dispatch.Format, Node: "n1", Level: uint32(level.Newest)})
	if r := m.next(s); r.GetWelcome().GetClusterDomain() != "cluster.local" || !r.GetWelcome().GetLeader() {
		m.t.Fatalf("first message %v", r)
	}
	return s
}

func (m *member) next(s stream) *internalv1.SessionResponse {
	m.t.Helper()
	r, err := s.Recv()
	if err != nil {
		m.t.Fatal(err)
	}
	return r
}

// write stores objects; objects with a deletion timestamp are deleted.
func (m *member) write(list ...api.Object) {
	m.t.Helper()
	var c store.Command
	for _, o := range list {
		k, ok := m.codec.Kinds().Of(o)
		if !ok {
			m.t.Fatalf("%T is not a kind", o)
		}
		r, err := k.Record(o)
		if err != nil {
			m.t.Fatal(err)
		}
		ch := store.Change{Op: store.Put, Key: r.Key, Record: r}
		if o.GetDeletionTimestamp() != nil {
			ch = store.Change{Op: store.Delete, Key: r.Key}
		}
		c.Changes = append(c.Changes, ch)
	}
	if _, err := m.store.Commit(m.t.Context(), c); err != nil {
		m.t.Fatal(err)
	}
}

// delta reads one delta, in all its messages, and renders it as +kind/name and -resource/name.
func (m *member) delta(s stream) string {
	m.t.Helper()
	var out []string
	for {
		d := m.next(s).GetDelta()
		if d == nil {
			continue
		}
		if d.GetFull() && len(out) == 0 {
			out = append(out, "full")
		}
		for _, p := range d.GetPut() {
			a := p.GetObject()
			var meta struct{ metav1.Object }
			for _, o := range []api.Object{&corev1.Pod{}, &corev1.ConfigMap{}, &corev1.Secret{}, &corev1.Service{}, &corev1.Namespace{},
				&corev1.Node{}, &corev1.ServiceAccount{}} {
				if strings.HasSuffix(a.GetTypeUrl(), api.MessageName(o)) {
					if err := api.FromAny(a, o); err != nil {
						m.t.Fatal(err)
					}
					meta.Object = o
				}
			}
			if meta.Object == nil {
				m.t.Fatalf("object of type %s", a.GetTypeUrl())
			}
			kind := a.GetTypeUrl()[strings.LastIndexByte(a.GetTypeUrl(), '.')+1:]
			out = append(out, fmt.Sprintf("+%s/%s", kind, meta.GetName()))
		}
		for _, r := range d.GetRemove() {
			out = append(out, fmt.Sprintf("-%s/%s", r.GetResource(), r.GetName()))
		}
		if !d.GetMore() {
			return strings.Join(out, " ")
		}
	}
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "demo", Name: name, UID: "u-x"}
}

func gone(o api.Object) api.Object {
	c := o.DeepCopyObject().(api.Object)
	now := metav1.Now()
	c.SetDeletionTimestamp(&now)
	return c
}

// onNode returns a pod that references a ConfigMap and Secrets in many ways.
func onNode(name, node string, secrets ...string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: meta(name), Spec: corev1.PodSpec{NodeName: node}}
	for _, s := range secrets {
		p.Spec.Volumes = append(p.Spec.Volumes,
			corev1.Volume{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: s}}})
	}
	return p
}

func TestAssignment(t *testing.T) {
	m := newMember(t, n1())
	secret := func(name string) *corev1.Secret { return &corev1.Secret{ObjectMeta: meta(name)} }
	m.write(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}}, secret("s1"), secret("s2"), secret("s3"),
		onNode("mine", "n1", "s1", "missing"), onNode("other", "n2", "s2"), onNode("nowhere", ""))
	s := m.welcomed()
	if got, want := m.delta(s), "full +Namespace/demo +Secret/s1 +Pod/mine -secrets/missing"; got != want {
		t.Errorf("full set %q, want %q", got, want)
	}
	steps := []struct {
		name  string
		write []api.Object
		want  string
	}{
		{"a service", []api.Object{&corev1.Service{ObjectMeta: meta("web")}}, "+Service/web"},
		{"another secret of a pod", []api.Object{onNode("mine", "n1", "s1", "s2")}, "+Secret/s2 +Pod/mine -secrets/missing"},
		{"a named secret changes", []api.Object{secret("s2")}, "+Secret/s2"},
		{"one that nobody names, and one that is", []api.Object{secret("s3"), secret("s1")}, "+Secret/s1"},
		{"a secret is named no more", []api.Object{onNode("mine", "n1", "s1")}, "+Pod/mine -secrets/s2"},
		{"a second pod", []api.Object{onNode("two", "n1", "s1", "s3")}, "+Secret/s3 +Pod/two"},
		{"a pod goes, its secrets too unless named", []api.Object{gone(onNode("two", "n1"))}, "-pods/two -secrets/s3"},
		{"a named secret goes", []api.Object{gone(secret("s1"))}, "-secrets/s1"},
		{"and comes back", []api.Object{secret("s1")}, "+Secret/s1"},
		{"a pod is bound", []api.Object{onNode("nowhere", "n1")}, "+Pod/nowhere"},
		{"pod and secret at once", []api.Object{secret("s4"), onNode("nowhere", "n1", "s4")}, "+Secret/s4 +Pod/nowhere"},
		{"both go at once", []api.Object{gone(secret("s4")), gone(onNode("nowhere", "n1", "s4"))}, "-pods/nowhere -secrets/s4"},
		{"other nodes' pods are not told", []api.Object{onNode("other", "n2", "s2"), &corev1.Service{ObjectMeta: meta("last")}},
			"+Service/last"},
	}
	for _, st := range steps {
		m.write(st.write...)
		got := strings.Fields(m.delta(s))
		want := strings.Fields(st.want)
		slices.Sort(got)
		slices.Sort(want)
		got = slices.Compact(got)
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", st.name, got, want)
		}
	}
}

// TestStatusOfOthersIsNotSent checks that a node receives only the fields of other nodes that it
// uses, so that the traffic of status updates does not grow with the square of the number of nodes.
func TestStatusOfOthersIsNotSent(t *testing.T) {
	m := newMember(t, n1())
	node := func(name, address string, update int) *corev1.Node {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("u-" + name),
			Labels: map[string]string{"update": fmt.Sprint(update)}}}
		n.Spec.PodCIDR = "10.244.1.0/24"
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
		n.Status.Images = []corev1.ContainerImage{{Names: []string{"web"}, SizeBytes: int64(update)}}
		return n
	}
	// sent returns the next node that the session sends.
	sent := func(s stream) string {
		t.Helper()
		for {
			if puts := m.next(s).GetDelta().GetPut(); len(puts) > 0 {
				n := &corev1.Node{}
				if err := api.FromAny(puts[0].GetObject(), n); err != nil {
					t.Fatal(err)
				}
				return fmt.Sprintf("%s %s %s %s labels=%d images=%d", n.Name, n.UID, n.Spec.PodCIDR, n.Status.Addresses[0].Address,
					len(n.Labels),
					len(n.Status.Images))
			}
		}
	}
	m.write(node("n2", "10.0.0.2", 0))
	s := m.welcomed()
	is := func(what, want string) {
		t.Helper()
		if got := sent(s); got != want {
			t.Errorf("%s: sent %q, want %q", what, got, want)
		}
	}
	is("the full set", "n2 u-n2 10.244.1.0/24 10.0.0.2 labels=0 images=0")
	for n := range 20 {
		m.write(node("n2", "10.0.0.2", n+1))
	}
	m.write(node("n2", "10.0.0.3", 20))
	is("20 status updates and a new address", "n2 u-n2 10.244.1.0/24 10.0.0.3 labels=0 images=0")
	m.write(node("n2", "10.0.0.3", 21))
	m.write(node("n1", "10.0.0.1", 1))
	is("the node itself", "n1 u-n1 10.244.1.0/24 10.0.0.1 labels=1 images=1")
	m.write(node("n1", "10.0.0.1", 2))
	is("its own status", "n1 u-n1 10.244.1.0/24 10.0.0.1 labels=1 images=1")
}

// TestLargeAssignment checks that a large assignment arrives as one delta in several messages.
func TestLargeAssignment(t *testing.T) {
	m := newMember(t, n1())
	for n := range 30 {
		m.write(&corev1.Service{ObjectMeta: meta(fmt.Sprintf("s%d", n)),
			Spec: corev1.ServiceSpec{ExternalName: strings.Repeat("x", 100_000)}})
	}
	s := m.welcomed()
	if got := strings.Count(m.delta(s), "+Service/"); got != 30 {
		t.Errorf("%d services", got)
	}
}

func TestHelloIsRefused(t *testing.T) {
	good := func() *internalv1.Hello { return &internalv1.Hello{Format: dispatch.Format, Node: "n1", Level: 1} }
	tests := []struct {
		name string
		user api.User
		say  func(m *member) stream
		kind error
		text string
	}{
		{"no node", api.User{Name: "joe"}, func(m *member) stream { return m.hello(good()) }, apierr.ErrForbidden,
			"sessions are for nodes"},
		{"another format", n1(), func(m *member) stream { return m.hello(&internalv1.Hello{Format: 99, Node: "n1"}) }, apierr.ErrBadRequest,
			"hello.format 99 is not supported, only"},
		{"older than the cluster's level", n1(), func(m *member) stream {
			raise := store.Command{Changes: []store.Change{m.store.Mem().Snapshot().RaiseLevel(level.Newest + 1)}}
			if _, err := m.store.Mem().Apply(raise); err != nil {
				m.t.Fatal(err)
			}
			return m.hello(good())
		}, apierr.ErrConflict, "this version is too old"},
		{"another node", n1(), func(m *member) stream { return m.hello(&internalv1.Hello{Format: dispatch.Format, Node: "n2"}) },
			apierr.ErrBadRequest, `hello.node "n2" is not the node of the certificate`},
		{"no hello", n1(), func(m *member) stream {
			return m.say(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Heartbeat{}})
		}, apierr.ErrBadRequest, "must be hello"},
		{"no node object", n1(), func(m *member) stream {
			h := good()
			h.Registration = &anypb.Any{TypeUrl: "x"}
			return m.hello(h)
		}, apierr.ErrBadRequest, "hello.registration"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m := newMember(t, tt.user)
			_, err := tt.say(m).Recv()
			if !errors.Is(err, tt.kind) || !strings.Contains(err.Error(), tt.text) {
				t.Errorf("answered %v, want %v: %q", err, tt.kind, tt.text)
			}
			if got := m.nodes.Nodes(); len(got) != 0 {
				t.Errorf("sessions %v", got)
			}
		})
	}
}

// TestNewerNode checks that a session skips unknown fields and messages, and logs each once.
func TestNewerNode(t *testing.T) {
	m := newMember(t, n1())
	s := m.hello(&internalv1.Hello{Format: dispatch.Format, Node: "n1", Level: uint32(level.Newest + 1)})
	if m.next(s).GetWelcome() == nil {
		t.Fatal("no welcome")
	}
	newer := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
	for n := uint64(1); n <= 2; n++ {
		message := &internalv1.SessionRequest{} // of a kind that a newer version added
		message.ProtoReflect().SetUnknown(newer)
		heartbeat := &internalv1.Heartbeat{Sequence: n}
		heartbeat.ProtoReflect().SetUnknown(newer)
		for _, request := range []*internalv1.SessionRequest{message,
			{Message: &internalv1.SessionRequest_Heartbeat{Heartbeat: heartbeat}}} {
			if err := s.Send(request); err != nil {
				t.Fatal(err)
			}
		}
		for m.next(s).GetHeartbeatAck().GetSequence() != n { // a delta comes first
		}
	}
	for _, what := range []string{"wherry.internal.v1.SessionRequest, field 99", "wherry.internal.v1.Heartbeat, field 99"} {
		if got := strings.Count(m.log.String(), what); got != 1 {
			t.Errorf("%q was logged %d times, want once:\n%s", what, got, m.log)
		}
	}
}

// TestSlowNodeIsCutOff checks that a node that reads nothing loses its session without affecting
// other nodes.
func TestSlowNodeIsCutOff(t *testing.T) {
	m := newMemberWith(t, n1(), func(c *dispatch.Config) { c.Slow = 500 * time.Millisecond })
	m.welcomed() // the node reads nothing after this
	big := strings.Repeat("x", 200_000)
	began := time.Now()
	testkit.Eventually(t, time.Minute, func() error {
		m.write(&corev1.Service{ObjectMeta: meta("web"), Spec: corev1.ServiceSpec{ExternalName: big + time.Since(began).String()}})
		if got := m.nodes.Nodes(); len(got) > 0 {
			return fmt.Errorf("sessions %v", got)
		}
		return nil
	})
}

// TestNewerSessionWins checks that a node's new session replaces its old session.
func TestNewerSessionWins(t *testing.T) {
	m := newMember(t, n1())
	first := m.welcomed()
	m.delta(first)
	second := m.welcomed()
	if _, err := first.Recv(); err == nil {
		t.Error("the first session did not end")
	}
	m.delta(second)
	m.write(&corev1.Service{ObjectMeta: meta("web")})
	if got := m.delta(second); got != "+Service/web" {
		t.Errorf("delta %q", got)
	}
	if got := m.nodes.Nodes(); len(got) != 1 {
		t.Errorf("sessions %v", got)
	}
}

func TestHeartbeats(t *testing.T) {
	m := newMember(t, n1())
	before := time.Now()
	m.nodes.Lead()
	if seen := m.nodes.LastSeen("n1"); seen.Before(before) {
		t.Errorf("a new leader's grace began %v", seen)
	}
	s := m.welcomed()
	m.delta(s)
	at := time.Now()
	if err := s.Send(&internalv1.SessionRequest{
		Message: &internalv1.SessionRequest_Heartbeat{Heartbeat: &internalv1.Heartbeat{Sequence: 7}},
	}); err != nil {
		t.Fatal(err)
	}
	if r := m.next(s).GetHeartbeatAck(); r.GetSequence() != 7 || r.GetHeartbeatMillis() != 4000 ||
		!r.GetLeader() || len(r.GetMembers()) != 1 {
		t.Errorf("answered %v", r)
	}
	if seen := m.nodes.LastSeen("n1"); seen.Before(at) {
		t.Errorf("last seen %v", seen)
	}
}

// TestRemovedMembers checks that a node is notified of removed members when its session starts, and
// after that only when the list has changed.
func TestRemovedMembers(t *testing.T) {
	m := newMember(t, n1())
	m.removed.Store(&[]string{"c2"})
	s := m.hello(&internalv1.Hello{Format: dispatch.Format, Node: "n1", Level: 1})
	if got := m.next(s).GetWelcome().GetRemovedMembers(); !slices.Equal(got, []string{"c2"}) {
		t.Errorf("the welcome has %q", got)
	}
	m.delta(s)
	for _, step := range []struct{ now, want []string }{{[]string{"c2"}, nil}, {[]string{"c2", "c3"}, []string{"c2", "c3"}},
		{[]string{"c2", "c3"}, nil}} {
		m.removed.Store(&step.now)
		if err := s.Send(&internalv1.SessionRequest{
			Message: &internalv1.SessionRequest_Heartbeat{Heartbeat: &internalv1.Heartbeat{}},
		}); err != nil {
			t.Fatal(err)
		}
		if got := m.next(s).GetHeartbeatAck().GetRemovedMembers(); !slices.Equal(got, step.want) {
			t.Errorf("with %q removed, the node received %q, want %q", step.now, got, step.want)
		}
	}
}

// TestHeartbeatsReportLag checks that a node is behind until a heartbeat confirms the revision that the session has sent.
func TestHeartbeatsReportLag(t *testing.T) {
	m := newMember(t, n1())
	m.write(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}})
	s := m.welcomed()
	revision := m.next(s).GetDelta().GetRevision()
	for _, h := range []*internalv1.Heartbeat{{Problem: "refused"}, {Applied: revision}} {
		if err := s.Send(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Heartbeat{Heartbeat: h}}); err != nil {
			t.Fatal(err)
		}
		m.next(s)
		if d, cause, known := m.nodes.Lag("n1"); (d == 0) != (h.GetApplied() > 0) || cause != h.GetProblem() || known != (d == 0) {
			t.Errorf("after %v: lag %v, %q, known: %v", h, d, cause, known)
		}
	}
}
