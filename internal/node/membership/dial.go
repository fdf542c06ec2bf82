package membership

import (
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/revoked"
)

// maxMessage limits the size of a session's messages; deltas are split at 1 MiB.
const maxMessage = 8 << 20

// Dial returns a connection to a control plane member that uses the node's identity.
func Dial(address string, id *pki.KeyPair, known *Members, interceptors ...grpc.UnaryClientInterceptor) (*grpc.ClientConn, error) {
	accept := func(p pki.Peer) error {
		if p.Former { // the old CA's key may have leaked
			return fmt.Errorf("%w: that CA was replaced", pki.ErrNotOurs)
		}
		return known.accept(p, address)
	}
	return grpc.NewClient(address,
		grpc.WithTransportCredentials(credentials.NewTLS(id.ClientConfig(accept))), grpc.WithContextDialer(outbound.DialTCP),
		grpc.WithUnaryInterceptor(apierr.ClientUnary), grpc.WithStreamInterceptor(apierr.ClientStream),
		grpc.WithChainUnaryInterceptor(interceptors...), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 10 * time.Second}))
}

// CheckRevoked returns the error that a member would answer if a deposed controld on this machine has recorded that the
// node's key is removed. That controld then exits, which ends its session, so a check before each connection suffices.
func CheckRevoked(c nodeconfig.Config, id *pki.KeyPair, log *slog.Logger) error {
	gone, err := revoked.Beside(c.File()).Has(id.Self().Key)
	if err != nil {
		log.Warn("look for a takeover failed", "err", err)
	}
	if !gone {
		return nil
	}
	return apierr.New(apierr.ErrUnauthorized, "%w when the standby took over; `journalctl -u controld` says how to join again",
		pki.ErrRemoved)
}
