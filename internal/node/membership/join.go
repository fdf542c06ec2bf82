package membership

import (
	"context"
	"fmt"
	"os"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/join"
)

// Join joins a cluster: it creates a key, requests a certificate for it, and stores the
// addresses of the control plane. It fails if the node is already in a cluster.
func Join(ctx context.Context, c nodeconfig.Config, addresses, tokenFile string) error {
	if _, err := os.Stat(c.MembershipFile()); err == nil {
		return fmt.Errorf("this machine is already a node of a cluster (%s exists); to join again or to join another cluster, "+
			"stop noded and run `noded leave`, which keeps the data of claims", c.MembershipFile())
	}
	list, err := join.Addresses(addresses)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(tokenFile)
	if err != nil {
		return fmt.Errorf("read the join token: %w", err)
	}
	token, err := pki.ParseToken(string(text))
	if err != nil {
		return err
	}
	own, err := c.Addresses()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.DataDir, 0o700); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	key, err := pki.PendingKey(c.JoiningDir())
	if err != nil {
		return err
	}
	csr, err := pki.NewCSR(key, c.Name, []string{c.Name}, own)
	if err != nil {
		return err
	}
	answer, err := join.Send(ctx, list, token,
		&internalv1.JoinRequest{Token: token.Presented(), Role: wherryv1.Role_ROLE_NODE, Name: c.Name, Csr: csr})
	if err != nil {
		return err
	}
	if _, err := pki.SaveKeyPair(c.IdentityDir(), key, answer.GetCertificate(), answer.GetCa()); err != nil {
		return err
	}
	if err := c.WriteIfMissing(); err != nil {
		return err
	}
	m := record{Format: 1, Cluster: answer.GetClusterId(), Members: answer.GetMembers(), Joined: list}
	if err := m.save(c.MembershipFile()); err != nil {
		return err
	}
	return pki.DropPendingKey(c.JoiningDir())
}
