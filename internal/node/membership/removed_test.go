package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// fakeMember is a member that sends nodes a list of removed members.
type fakeMember struct {
	internalv1.UnimplementedNodesServer
	id       *pki.KeyPair
	addr     string
	members  func() []string
	removed  atomic.Pointer[[]string]
	sessions atomic.Int32
}

func startMember(t *testing.T, id *pki.KeyPair, members func() []string) *fakeMember {
	m := &fakeMember{id: id, members: members}
	m.removed.Store(new([]string))
	m.addr = testkit.GRPC(t, func(srv *grpc.Server) { internalv1.RegisterNodesServer(srv, m) },
		grpc.Creds(credentials.NewTLS(id.ServerConfig()))).Target()
	return m
}

func (m *fakeMember) Session(s grpc.BidiStreamingServer[internalv1.SessionRequest, internalv1.SessionResponse]) error {
	m.sessions.Add(1)
	defer m.sessions.Add(-1)
	for {
		r, err := s.Recv()
		if err != nil {
			return err
		}
		answer := &internalv1.SessionResponse{Message: &internalv1.SessionResponse_HeartbeatAck{
			HeartbeatAck: &internalv1.HeartbeatAck{Members: m.members(), RemovedMembers: *m.removed.Load()},
		}}
		if r.GetHello() != nil {
			answer.Message = &internalv1.SessionResponse_Welcome{Welcome: &internalv1.Welcome{
				Format: nodelink.Format, Members: m.members(), HeartbeatMillis: 10, RemovedMembers: *m.removed.Load(),
			}}
		}
		if err := s.Send(answer); err != nil {
			return err
		}
	}
}

// idle is a node that does nothing.
type idle struct{}

func (idle) Joined(nodelink.Cluster) {}
func (idle) Apply(nodelink.Update)   {}
func (idle) Removed()                {}
func (idle) Members([]string)        {}

// TestRemovedMember removes a member that continues to run at its address. Its session with the node
// must end, and the node must not connect to it again, also after a restart and when no other member
// answers. After it has joined again with a new key, the node accepts it.
func TestRemovedMember(t *testing.T) {
	testkit.Leaks(t)
	ca := authority(t)
	id := identity(t, ca, pki.NodeRequest("n1", nil, nil))
	var c1, c2 *fakeMember
	both := func() []string { return []string{c1.addr, c2.addr} }
	c1 = startMember(t, identity(t, ca, pki.MemberRequest("c1", []string{"c1"}, nil)), both)
	c2 = startMember(t, identity(t, ca, pki.MemberRequest("c2", []string{"c2"}, nil)), both)

	c := nodeconfig.Config{DataDir: t.TempDir()}
	var log strings.Builder
	known := &Members{file: c.MembershipFile(), log: slog.New(slog.NewTextHandler(&log, nil)), member: record{Format: 1}}
	link := nodelink.New(nodelink.Config{
		Node: "n1", Members: both(), Dial: func(address string) (*grpc.ClientConn, error) { return Dial(address, id, known) },
		Describe: func() *corev1.Node { return &corev1.Node{} }, Handler: idle{}, Removed: known.Remove, Refused: known.Refused,
		Log: slog.New(slog.DiscardHandler),
	})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- link.Run(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	have := func(first, second int32) {
		t.Helper()
		testkit.Eventually(t, time.Minute, func() error {
			if a, b := c1.sessions.Load(), c2.sessions.Load(); a != first || b != second {
				return fmt.Errorf("c1 has %d sessions, c2 %d; want %d and %d", a, b, first, second)
			}
			return nil
		})
	}
	have(1, 1)
	c1.removed.Store(&[]string{c2.id.Self().Key})
	have(1, 0)

	// connects returns the error of a new connection.
	connects := func(known *Members, m *fakeMember) error {
		t.Helper()
		conn, err := Dial(m.addr, id, known)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		s, err := internalv1.NewNodesClient(conn).Session(ctx)
		if err == nil {
			err = s.Send(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Hello{Hello: &internalv1.Hello{}}})
		}
		if err == nil {
			_, err = s.Recv()
		}
		return err
	}
	refused := func(known *Members) {
		t.Helper()
		if err := connects(known, c2); err == nil || !strings.Contains(err.Error(), errRemovedMember.Error()) {
			t.Errorf("the connection to a removed member ends with %v", err)
		}
	}
	refused(known)
	known.Remove([]string{"another"}) // a member that is behind does not know of c2's removal
	refused(known)
	member, err := loadRecord(c)
	if err != nil {
		t.Fatal(err)
	}
	restarted := &Members{file: c.MembershipFile(), log: slog.New(slog.NewTextHandler(&log, nil)), member: member}
	refused(restarted)
	refused(restarted)
	if n := strings.Count(log.String(), "refused a member that was removed from the cluster"); n != 2 ||
		!strings.Contains(log.String(), "member=c2 address="+c2.addr) {
		t.Errorf("two runs of noded logged\n%s", log.String())
	}
	back := startMember(t, identity(t, ca, pki.MemberRequest("c2", []string{"c2"}, nil)), both)
	if err := errors.Join(connects(restarted, c1), connects(restarted, back)); err != nil {
		t.Errorf("members of the cluster are refused: %v", err)
	}
}
