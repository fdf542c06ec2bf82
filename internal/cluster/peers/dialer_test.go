package peers

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// refusing tells every caller that it was removed.
type refusing struct {
	internalv1.UnimplementedMembershipServer
}

func (refusing) Version(context.Context, *internalv1.VersionRequest) (*internalv1.VersionResponse, error) {
	return nil, apierr.New(apierr.ErrUnauthorized, "%w", pki.ErrRemoved)
}

// TestPinned checks that a member with the standby's name and a valid certificate cannot speak for the standby.
func TestPinned(t *testing.T) {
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
	standby := identity("c2")
	dial := Pinned(identity("c1"), standby.Self().Key)
	for _, server := range []*pki.KeyPair{standby, identity("c2")} {
		address := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterMembershipServer(s, refusing{}) },
			grpc.Creds(credentials.NewTLS(server.ServerConfig()))).Target()
		testkit.Eventually(t, 5*time.Minute, func() error { // on a busy machine, a handshake may time out
			_, err := dial.Version(t.Context(), address)
			if cluster.Removed(err) != (server == standby) {
				return errors.Join(errors.New("only the standby must be believed"), err)
			}
			return nil
		})
	}
}
