package diagnose

import (
	"context"
	"errors"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
)

func TestWhoMayAsk(t *testing.T) {
	cases := []struct {
		name, group  string
		role         pki.Role
		member, node string
		want         error
	}{
		{name: "administrator", group: pki.MastersGroup},
		{name: "administrator, by name", group: pki.MastersGroup, member: "c1"},
		{name: "unknown member", group: pki.MastersGroup, member: "c9", want: apierr.ErrNotFound},
		{name: "member and node", group: pki.MastersGroup, member: "c1", node: "n1", want: apierr.ErrBadRequest},
		{name: "user", group: "developers", want: apierr.ErrForbidden},
		{name: "user, for a node", group: "developers", node: "n1", want: apierr.ErrForbidden},
		{name: "node", group: pki.NodesGroup, role: pki.Node, want: apierr.ErrForbidden},
		{name: "member that forwards", group: pki.MembersGroup, role: pki.Member},
		{name: "member, for a node", group: pki.MembersGroup, role: pki.Member, node: "n1", want: apierr.ErrForbidden},
		{name: "the members' group without their certificate", group: pki.MembersGroup, want: apierr.ErrForbidden},
	}
	for _, c := range cases {
		s := &Server{
			Identify: func(context.Context) (api.User, error) { return api.User{Name: "u", Groups: []string{c.group}}, nil },
			Peer:     func(context.Context) (pki.Peer, error) { return pki.Peer{Role: c.role}, nil },
			Read: func(context.Context, string) (*wherryv1.DiagnoseDaemonResponse, error) {
				return &wherryv1.DiagnoseDaemonResponse{}, nil
			},
			Name:    "c1",
			Members: func() map[string]string { return nil },
		}
		request := &wherryv1.DiagnoseDaemonRequest{Member: c.member, Node: c.node, Daemon: wherryv1.Daemon_DAEMON_CONTROLD}
		answer, err := s.DiagnoseDaemon(t.Context(), request)
		if !errors.Is(err, c.want) || (answer != nil) != (c.want == nil) {
			t.Errorf("%s: got %v, %v; want the error %v", c.name, answer, err, c.want)
		}
	}
}
