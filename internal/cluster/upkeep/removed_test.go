package upkeep

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// recovered is a member that continues alone: for it, all others are removed.
type recovered struct {
	internalv1.UnimplementedMembershipServer
}

func (recovered) Enter(context.Context, *internalv1.EnterRequest) (*internalv1.EnterResponse, error) {
	return nil, apierr.New(apierr.ErrUnauthorized, "%w", pki.ErrRemoved)
}

// TestAnswerOfARemovedMember checks that a member without a leader stops for good when
// a current member says that it was removed, but not when a removed member says so.
func TestAnswerOfARemovedMember(t *testing.T) {
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	identity := func(name string) *pki.KeyPair {
		keys, err := ca.NewKeyPair(filepath.Join(t.TempDir(), name), pki.MemberRequest(name, []string{name}, nil), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return keys
	}
	c1 := identity("c1")
	c3 := identity("c3")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := grpc.NewServer(grpc.Creds(credentials.NewTLS(c3.ServerConfig())), grpc.UnaryInterceptor(apierr.ServerUnary))
	internalv1.RegisterMembershipServer(srv, recovered{})
	testkit.Serve(t, srv, l)

	state := store.NewLocal(api.NewCodec(kinds.Table(), 0))
	commit := func(c store.Command) {
		t.Helper()
		if _, err := state.Commit(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	own, err := c3.Agree()
	if err != nil {
		t.Fatal(err)
	}
	keyring := cluster.NewKeyring(own, c3.Self().Key)
	found, err := cluster.Found(ca, cluster.Settings{ClusterID: "test"},
		cluster.Founder{Name: "c3", Member: "c3-0", Key: c3.Self().Key, Public: c3.PublicDER(), Keyring: keyring})
	if err != nil {
		t.Fatal(err)
	}
	commit(store.Command{Changes: found})
	var pins cluster.Pins
	pins.Use(caughtUp{state})
	m := NewMembership(MembershipConfig{
		Member:  member.Member{Members: []string{"127.0.0.1:1", l.Addr().String()}},
		Address: "127.0.0.1:1",
		Enter:   peers.Dialer{TLS: c1.ClientConfig(pins.CheckRaft)}.Enter,
	})
	if err := m.requestAdmissionAt(t.Context(), l.Addr().String(), admissionTimeout); !cluster.Removed(err) {
		t.Errorf("the response of a member was ignored: %v", err)
	}

	snap, err := state.Snapshot(t.Context(), store.At{Level: store.Any})
	if err != nil {
		t.Fatal(err)
	}
	survivor := cluster.Founder{Name: "c1", Member: "c1-0", Key: c1.Self().Key, Public: c1.PublicDER()}
	removal, _, err := cluster.Alone(snap, keyring, survivor, 1<<40)
	if err != nil {
		t.Fatal(err)
	}
	commit(removal)
	if err := m.checkRemoved(t.Context()); err != nil {
		t.Errorf("the response of a removed member was not ignored: %v", err)
	}
}

type caughtUp struct{ store.Reader }

func (caughtUp) CaughtUp() bool { return true }
