package dispatch

import (
	"context"
	"net"

	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// AwaitLocal waits until a node has a session that comes from this member's machine. It returns false if ctx has ended.
func (s *Server) AwaitLocal(ctx context.Context, node string) bool {
	for {
		s.mu.Lock()
		se := s.sessions[node]
		entered := s.entered
		s.mu.Unlock()
		if se != nil && isLocal(se.stream.Context()) {
			return ctx.Err() == nil
		}
		if !wake.Wait(ctx, entered, nil) {
			return false
		}
	}
}

// isLocal reports whether a call comes from this machine, by the addresses of its connection. Another machine cannot
// complete a handshake from such an address.
func isLocal(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	from, fromIsTCP := p.Addr.(*net.TCPAddr)
	to, toIsTCP := p.LocalAddr.(*net.TCPAddr)
	if !fromIsTCP || !toIsTCP {
		return false
	}
	return from.IP.IsLoopback() || from.IP.Equal(to.IP)
}
