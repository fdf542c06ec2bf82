package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/join"
)

// membership is what a node stores about its cluster.
type membership struct {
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

func (c *config) identityDir() string    { return filepath.Join(c.DataDir, "pki") }
func (c *config) joiningDir() string     { return filepath.Join(c.DataDir, "joining") }
func (c *config) membershipFile() string { return filepath.Join(c.DataDir, "cluster.json") }

// joinCluster joins a cluster: it creates a key, requests a certificate for it, and stores the
// addresses of the control plane. It fails if the node is already in a cluster.
func joinCluster(ctx context.Context, c config, addresses, tokenFile string) error {
	if _, err := os.Stat(c.membershipFile()); err == nil {
		return fmt.Errorf("this machine is already a node of a cluster (%s exists); to join again or to join another cluster, "+
			"stop noded and run `noded leave`, which keeps the data of claims", c.membershipFile())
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
	own, err := c.addresses()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.DataDir, 0o700); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	key, err := pki.PendingKey(c.joiningDir())
	if err != nil {
		return err
	}
	csr, err := pki.NewCSR(key, c.Name, []string{c.Name}, own)
	if err != nil {
		return err
	}
	answer, err := join.Send(ctx, list, token,
		&wherryv1.JoinRequest{Token: token.Presented(), Role: wherryv1.Role_ROLE_NODE, Name: c.Name, Csr: csr})
	if err != nil {
		return err
	}
	if _, err := pki.SaveKeyPair(c.identityDir(), key, answer.GetCertificate(), answer.GetCa()); err != nil {
		return err
	}
	if err := c.writeIfMissing(); err != nil {
		return err
	}
	m := membership{Format: 1, Cluster: answer.GetClusterId(), Members: answer.GetMembers(), Joined: list}
	if err := m.save(c.membershipFile()); err != nil {
		return err
	}
	if err := pki.DropPendingKey(c.joiningDir()); err != nil {
		return err
	}
	fmt.Printf("Node %s has joined the cluster. Start noded to run its pods.\n", c.Name)
	return nil
}

// loadIdentity reads what join stored.
func loadIdentity(c config) (membership, *pki.KeyPair, error) {
	if err := writable.Check(c.membershipFile()); err != nil {
		return membership{}, nil, fmt.Errorf("the file system of %s accepts no writes: %w", c.DataDir, err)
	}
	m, err := loadMembership(c)
	if err != nil {
		return m, nil, err
	}
	id, err := pki.OpenKeyPair(c.identityDir())
	if err != nil {
		return m, nil, c.identityLost(fmt.Errorf("read the node's identity: %w", err))
	}
	return m, id, nil
}

// identityLost adds the remedy to an error about a file that a node cannot create again.
func (c *config) identityLost(err error) error {
	return fmt.Errorf("%w; noded cannot repair this file: get a token with `wherry cluster token create --role node --replace %s` on a "+
		"member, and run `noded leave` and `wherry cluster join --replace MEMBER` here, which keep the data of claims", err, c.Name)
}

// loadMembership reads the membership that join stored.
func loadMembership(c config) (membership, error) {
	var m membership
	b, err := os.ReadFile(c.membershipFile())
	if _, never := os.Stat(filepath.Join(c.DataDir, "checkpoint")); errors.Is(err, os.ErrNotExist) && never != nil {
		return m, fmt.Errorf("this machine has not joined a cluster yet; run: noded join ADDRESS:7443 --token-file FILE")
	} else if err != nil {
		return m, c.identityLost(fmt.Errorf("read the node's membership: %w", err))
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, c.identityLost(fmt.Errorf("%s is damaged: %w", c.membershipFile(), err))
	}
	if m.Format != 1 {
		return m, fmt.Errorf("%s has format %d, but this version of noded supports only format 1; run the version that wrote it",
			c.membershipFile(), m.Format)
	}
	return m, nil
}
