package membership

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestSeeds: the seeds contain this machine, the addresses given to join, and the names with
// which members answered, also after a restart.
func TestSeeds(t *testing.T) {
	c := nodeconfig.Config{DataDir: t.TempDir()}
	known := &Members{file: c.MembershipFile(), log: slog.New(slog.DiscardHandler), member: record{
		Format: 1, Members: []string{"10.0.0.1:7443", "10.0.0.2:7443"}, Joined: []string{"wherry.example:7443", "10.0.0.1:7443"},
	}}
	for _, n := range []string{"1", "1", "2"} {
		if err := known.accept(pki.Peer{Name: "c" + n}, "10.0.0."+n+":7443"); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{"127.0.0.1:7443", "wherry.example:7443", "10.0.0.1:7443", "c1:7443", "c2:7443"}
	if got := known.Seeds(); !slices.Equal(got, want) {
		t.Errorf("the seeds are %s, want %s", got, want)
	}
	reloaded, err := loadRecord(c)
	if err != nil {
		t.Fatal(err)
	}
	if got := (&Members{member: reloaded}).Seeds(); !slices.Equal(got, want) {
		t.Errorf("after a restart the seeds are %s, want %s", got, want)
	}
}

// TestFailingDisk: if cluster.json cannot be written, the node still connects to members and refuses
// removed ones. It writes the file as soon as it can.
func TestFailingDisk(t *testing.T) {
	c := nodeconfig.Config{DataDir: filepath.Join(t.TempDir(), "missing")}
	known := &Members{file: c.MembershipFile(), log: slog.New(slog.DiscardHandler), member: record{Format: 1}}
	known.Remove([]string{"removed"})
	check := func() {
		t.Helper()
		if err := known.accept(pki.Peer{Name: "c1", Key: "present"}, "10.0.0.1:7443"); err != nil {
			t.Errorf("a member is refused: %v", err)
		}
		if err := known.accept(pki.Peer{Name: "c2", Key: "removed"}, "10.0.0.2:7443"); !errors.Is(err, errRemovedMember) {
			t.Errorf("a removed member is answered with %v", err)
		}
	}
	check()
	if err := os.Mkdir(c.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	check()
	if m, err := loadRecord(c); err != nil || !slices.Equal(m.Removed, []string{"removed"}) ||
		!slices.Equal(m.Names, []string{"c1:7443"}) {
		t.Errorf("stored is %+v, %v", m, err)
	}
}

func authority(t *testing.T) *pki.Authority {
	t.Helper()
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// identity returns a new key with a certificate.
func identity(t *testing.T, ca *pki.Authority, r pki.Request) *pki.KeyPair {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Sign(key.Public(), r, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	id, err := pki.SaveKeyPair(t.TempDir(), key, cert, ca.CAs())
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// TestReplacedCA: the holder of the key of a replaced CA cannot impersonate a member of the control
// plane.
func TestReplacedCA(t *testing.T) {
	old := authority(t)
	ca, err := old.Succeed(authority(t))
	if err != nil {
		t.Fatal(err)
	}
	node := identity(t, ca, pki.NodeRequest("n1", nil, nil))
	for who, signer := range map[string]*pki.Authority{"a member": ca, "an impostor": old} {
		member := identity(t, signer, pki.MemberRequest("c1", []string{"c1"}, nil))
		server := testkit.GRPC(t, func(srv *grpc.Server) {
			internalv1.RegisterMembershipServer(srv, internalv1.UnimplementedMembershipServer{})
		},
			grpc.Creds(credentials.NewTLS(member.ServerConfig())))
		conn, err := Dial(server.Target(), node,
			&Members{file: filepath.Join(t.TempDir(), "cluster.json"), log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		// the server does not implement this method
		_, err = wherryv1.NewClusterClient(conn).ListMembers(t.Context(), &wherryv1.ListMembersRequest{})
		if err == nil || strings.Contains(err.Error(), pki.ErrNotOurs.Error()) != (who == "an impostor") {
			t.Errorf("%s is answered with %v", who, err)
		}
	}
}

// An address without a port is rejected before any file is read or any request is sent.
func TestJoinAddresses(t *testing.T) {
	c := nodeconfig.Config{DataDir: t.TempDir()}
	for _, list := range []string{"c1", "c1:7443,c2", ""} {
		if err := Join(t.Context(), c, list, "no such file"); err == nil || !strings.Contains(err.Error(), "must be HOST:PORT") {
			t.Errorf("join %q: %v, want an error that asks for HOST:PORT", list, err)
		}
	}
}
