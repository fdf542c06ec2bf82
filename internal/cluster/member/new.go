package member

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
)

// New describes a member to create: for a new cluster (Found), a restored cluster (Restore) or an
// existing cluster (Join). These methods prepare the member's directory; Save completes it.
type New struct {
	Name string
	// Names and Addresses are the host names and IP addresses in the member's certificate.
	Names     []string
	Addresses []netip.Addr
	// Address is its gRPC address.
	Address string
	// Log is the kind of Raft log that Found and Restore write, as in raftstore.Config.
	Log string
	// Standby makes a member that joins a standby.
	Standby bool
	// Check returns an error if the settings of an existing cluster contradict this
	// machine's configuration.
	Check func(cluster.Settings) error
}

// identity creates the keys and the certificate of a cluster's only member.
func (n New) identity(m Member, dir string, signer *pki.Authority, now time.Time) (*pki.KeyPair, cluster.Founder, error) {
	names, addrs := pki.ServerNames(n.Names, n.Addresses, m.Settings.FirstService(), m.Settings.Domain)
	keys, err := signer.NewKeyPair(filepath.Join(dir, "identity"), pki.MemberRequest(m.Name, names, addrs), now)
	if err != nil {
		return nil, cluster.Founder{}, err
	}
	return keys, cluster.Founder{
		Name: m.Name, Member: m.ID, Key: keys.Self().Key, Public: keys.PublicDER(), Names: names, Addresses: addrs,
	}, nil
}

// makeEmpty creates the directory of a member, or empties it.
func makeEmpty(dir string) error { return errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)) }
