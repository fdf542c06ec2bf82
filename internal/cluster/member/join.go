package member

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/join"
)

// Join requests the identity of a new member from a cluster, at the first address
// that responds. It may be repeated after a failure: until Save, the machine keeps
// the key by which the cluster recognizes it.
func (n New) Join(ctx context.Context, dataDir string, addresses []string, token pki.Token) (Member, error) {
	dir := PrepareDir(dataDir)
	key, err := pki.PendingKey(dir)
	if err != nil {
		return Member{}, err
	}
	csr, err := pki.NewCSR(key, n.Name, n.Names, n.Addresses)
	if err != nil {
		return Member{}, err
	}
	r := &internalv1.JoinRequest{Token: token.Presented(), Role: wherryv1.Role_ROLE_CONTROL, Name: n.Name, Csr: csr, Address: n.Address,
		Standby: n.Standby}
	resp, err := join.Send(ctx, addresses, token, r)
	if err != nil {
		return Member{}, err
	}
	if n.Standby && !resp.GetStandby() {
		return Member{}, join.ErrNoStandbys
	}
	m := Member{ID: resp.GetMemberId(), Name: n.Name, Members: resp.GetMembers(), Level: level.Level(resp.GetLevel()),
		Joined: addresses, Standby: n.Standby}
	if m.Settings, err = settingsOf(resp); err != nil {
		return m, err
	}
	if err := n.Check(m.Settings); err != nil {
		return m, err
	}
	if _, err := pki.SaveKeyPair(filepath.Join(dir, "identity"), key, resp.GetCertificate(), resp.GetCa()); err != nil {
		return m, fmt.Errorf("save the certificate from the cluster: %w", err)
	}
	return m, nil
}

func settingsOf(r *internalv1.JoinResponse) (cluster.Settings, error) {
	s := cluster.Settings{ClusterID: r.GetClusterId(), Domain: r.GetClusterDomain()}
	var perr, serr error
	s.PodCIDR, perr = alloc.ParseRanges(r.GetPodCidr())
	s.ServiceCIDR, serr = alloc.ParseRanges(r.GetServiceCidr())
	if err := errors.Join(perr, serr); err != nil {
		return s, fmt.Errorf("invalid response from the cluster: %w", err)
	}
	return s, nil
}
