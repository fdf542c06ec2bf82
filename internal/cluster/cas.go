package cluster

import (
	"context"
	"crypto/tls"
	"log/slog"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// CAs gives the other parts of a member the cluster's certificate authorities, as they are in the store.
type CAs struct {
	store store.Store
	now   func() time.Time
	log   *slog.Logger

	cache      authorityCache
	frontProxy pki.FrontProxy
}

// CAs returns the cluster's certificate authorities.
func (s *Server) CAs() *CAs { return s.cas }

// Trusted returns the CA certificates (PEM) that clients must trust to verify the
// API server.
func (c *CAs) Trusted(snap *store.Snapshot) (string, error) {
	signs, users, err := c.cache.authorities(snap)
	if err != nil {
		return "", err
	}
	return string(trusted(signs, users)), nil
}

// Authorities returns the current CAs that sign for members and nodes and for users, and the result
// of Trusted.
func (c *CAs) Authorities(ctx context.Context) (hosts, users *pki.Authority, trustedPEM []byte, err error) {
	snap, err := c.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, nil, nil, err
	}
	if hosts, users, err = c.cache.authorities(snap); err != nil {
		return nil, nil, nil, err
	}
	return hosts, users, trusted(hosts, users), nil
}

// UserAuthority returns the CA that signs users' certificates.
func (c *CAs) UserAuthority(snap *store.Snapshot) (*pki.Authority, error) {
	_, users, err := c.cache.authorities(snap)
	return users, err
}

// Follow calls changed with the CAs, in the form that [pki.KeyPair.Adopt] takes,
// after every change that this replica applies, until ctx ends.
func (c *CAs) Follow(ctx context.Context, changed func(cas []byte) error) error {
	return follow(ctx, c.store, c.log, store.Filter{Resource: authorities}, func() error {
		snap, err := c.store.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			return err
		}
		ca, err := c.cache.authority(snap)
		if err != nil {
			return err
		}
		return changed(ca.CAs())
	})
}

// FrontProxyCertificate returns the client certificate for extension API servers.
func (c *CAs) FrontProxyCertificate() (*tls.Certificate, error) {
	snap, err := c.store.Snapshot(context.Background(), store.At{Level: store.Any}) // does not wait
	if err != nil {
		return nil, err
	}
	ca, err := c.cache.authority(snap)
	if err != nil {
		return nil, err
	}
	return c.frontProxy.Certificate(ca, c.now())
}

// authorityCache holds the opened CAs.
type authorityCache struct {
	mu     sync.Mutex
	ca     *pki.Authority
	users  *pki.Authority
	caFrom uint64 // the revision of their record
}

// authority returns the CA that signs for members and nodes.
func (c *authorityCache) authority(snap *store.Snapshot) (*pki.Authority, error) {
	ca, _, err := c.authorities(snap)
	return ca, err
}

// authorities is openAuthorities, cached until the record changes.
func (c *authorityCache) authorities(snap *store.Snapshot) (signs, users *pki.Authority, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r, ok := snap.Raw().Get(authorityKey()); ok && c.ca != nil && c.caFrom == r.Revision {
		return c.ca, c.users, nil
	}
	signs, users, revision, err := openAuthorities(snap)
	if err == nil {
		c.ca = signs
		c.users = users
		c.caFrom = revision
	}
	return signs, users, err
}
