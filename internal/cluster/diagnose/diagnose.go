// Package diagnose implements wherry.v1.Diagnostics. It passes an administrator's request to a member or a node, and
// needs no leader.
package diagnose

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
	"github.com/wherry-project/wherry/internal/pki"
)

// Server implements wherryv1.DiagnosticsServer.
type Server struct {
	wherryv1.UnimplementedDiagnosticsServer

	// Identify authenticates the calling user, Peer the calling member.
	Identify func(ctx context.Context) (api.User, error)
	Peer     func(ctx context.Context) (pki.Peer, error)
	// Read describes a daemon of this machine.
	Read func(ctx context.Context, daemon string) (*wherryv1.DiagnoseDaemonResponse, error)
	// Name is this member's name. Members returns the addresses of all members by their names.
	Name    string
	Members func() map[string]string
	Connect func(address string, options ...grpc.DialOption) (*grpc.ClientConn, error)
	Node    func(name string) internalv1.NodeClient
}

// DiagnoseDaemon implements wherryv1.DiagnosticsServer.
func (s *Server) DiagnoseDaemon(ctx context.Context, r *wherryv1.DiagnoseDaemonRequest) (*wherryv1.DiagnoseDaemonResponse, error) {
	if err := s.authorize(ctx, r); err != nil {
		return nil, err
	}
	switch {
	case r.GetMember() != "" && r.GetNode() != "":
		return nil, apierr.BadField("node", "must not be set together with member")
	case r.GetNode() != "":
		return s.askNode(ctx, r.GetNode(), r.GetDaemon())
	case r.GetMember() != "" && r.GetMember() != s.Name:
		return s.askMember(ctx, r.GetMember(), r.GetDaemon())
	default:
		return s.Read(ctx, diagnostics.Name(r.GetDaemon()))
	}
}

// authorize admits administrators, and a member that forwards a request for this machine.
func (s *Server) authorize(ctx context.Context, r *wherryv1.DiagnoseDaemonRequest) error {
	p, err := s.Peer(ctx)
	fromMember := err == nil && p.Role == pki.Member
	forThisMachine := r.GetMember() == "" && r.GetNode() == ""
	if fromMember && forThisMachine {
		return nil
	}
	u, err := s.Identify(ctx)
	if err != nil {
		return err
	}
	if !u.Has(pki.MastersGroup) {
		return apierr.Forbidden("", "",
			fmt.Errorf("user %q may not read the daemons' logs and settings: only the group %s may", u.Name, pki.MastersGroup))
	}
	return nil
}

func (s *Server) askNode(ctx context.Context, name string, daemon wherryv1.Daemon) (*wherryv1.DiagnoseDaemonResponse, error) {
	answer, err := s.Node(name).Diagnose(ctx, &internalv1.NodeDiagnoseRequest{Daemon: daemon})
	if err != nil {
		return nil, err
	}
	if answer.GetResponse() == nil {
		return nil, apierr.Unavailable("node %q has sent an empty answer", name)
	}
	return answer.GetResponse(), nil
}

func (s *Server) askMember(ctx context.Context, name string, daemon wherryv1.Daemon) (*wherryv1.DiagnoseDaemonResponse, error) {
	address, ok := s.Members()[name]
	if !ok {
		return nil, apierr.NotFound("members", name)
	}
	conn, err := s.Connect(address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	answer, err := wherryv1.NewDiagnosticsClient(conn).DiagnoseDaemon(ctx, &wherryv1.DiagnoseDaemonRequest{Daemon: daemon})
	return answer, apierr.FromGRPC(err)
}
