// Package membership ties a node to its cluster. It joins the cluster, stores the members and the keys of removed members, connects
// to members with the node's identity, and renews the node's certificate.
package membership

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/pki"
)

// record is what a node stores about its cluster.
type record struct {
	// Format is 1; other values are rejected.
	Format  int      `json:"format"`
	Cluster string   `json:"cluster"`
	Members []string `json:"members"`
	// Joined has the addresses that were given to `noded join`; host names are resolved at each use.
	Joined []string `json:"joined,omitempty"`
	// Names has the members' names, as name:port.
	Names []string `json:"names,omitempty"`
	// Removed has the keys of members that were removed from the cluster.
	Removed []string `json:"removed,omitempty"`
}

// Load returns the members and the node's key pair, as Join has stored them.
func Load(c nodeconfig.Config, log *slog.Logger) (*Members, *pki.KeyPair, error) {
	if err := writable.Check(c.MembershipFile()); err != nil {
		return nil, nil, fmt.Errorf("the file system of %s accepts no writes: %w", c.DataDir, err)
	}
	m, err := loadRecord(c)
	if err != nil {
		return nil, nil, err
	}
	id, err := pki.OpenKeyPair(c.IdentityDir())
	if err != nil {
		return nil, nil, identityLost(c, fmt.Errorf("read the node's identity: %w", err))
	}
	return &Members{file: c.MembershipFile(), log: log, member: m}, id, nil
}

// identityLost adds the remedy to an error about a file that a node cannot create again.
func identityLost(c nodeconfig.Config, err error) error {
	return fmt.Errorf("%w; noded cannot repair this file: get a token with `wherry cluster token create --role node --replace %s` on a "+
		"member, and run `noded leave` and `wherry cluster join --replace MEMBER` here, which keep the data of claims", err, c.Name)
}

// loadRecord reads the record that Join stored.
func loadRecord(c nodeconfig.Config) (record, error) {
	var m record
	b, err := os.ReadFile(c.MembershipFile())
	if _, never := os.Stat(filepath.Join(c.DataDir, "checkpoint")); errors.Is(err, os.ErrNotExist) && never != nil {
		return m, fmt.Errorf("this machine has not joined a cluster yet; run: noded join ADDRESS:7443 --token-file FILE")
	} else if err != nil {
		return m, identityLost(c, fmt.Errorf("read the node's membership: %w", err))
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, identityLost(c, fmt.Errorf("%s is damaged: %w", c.MembershipFile(), err))
	}
	if m.Format != 1 {
		return m, fmt.Errorf("%s has format %d, but this version of noded supports only format 1; run the version that wrote it",
			c.MembershipFile(), m.Format)
	}
	return m, nil
}

// save writes cluster.json atomically.
func (m record) save(file string) error {
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return atomicfile.Write(file, b, 0o600)
}
