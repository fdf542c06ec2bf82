package upkeep

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// Certificate renews a member's certificate.
type Certificate struct {
	Keys *pki.KeyPair
	// Names and Addresses are those of this machine. The setting api-address is added to them.
	Names     []string
	Addresses []netip.Addr
	Settings  cluster.Settings
	State     store.Reader
	// Issue signs a certificate request with the cluster's CA, which every member can use.
	Issue func(ctx context.Context, p pki.Peer, csr []byte) (cert, ca []byte, err error)
	Log   *slog.Logger
}

// Run renews the certificate before it expires, and immediately if it does not cover the current names and
// addresses.
func (c *Certificate) Run(ctx context.Context) error {
	failed := func(err error) { c.Log.Warn("renew certificate failed", "err", err) }
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	for !c.coversMachine() {
		err := c.replace(ctx)
		if err == nil {
			c.Log.Info("certificate renewed for changed names or addresses")
			break
		}
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		failed(err)
	}
	return c.Keys.RenewCertificate(ctx, c.request, failed)
}

// CoverAPIAddress renews the certificate unless it covers address, the setting api-address.
func (c *Certificate) CoverAPIAddress(ctx context.Context, address netip.Addr) error {
	if c.covers(address.String()) {
		return nil
	}
	return c.replace(ctx)
}

func (c *Certificate) covers(host string) bool { return c.Keys.Leaf().VerifyHostname(host) == nil }

// coversMachine reports whether the certificate covers all names and addresses of a member on this machine.
func (c *Certificate) coversMachine() bool {
	names, addresses := pki.ServerNames(c.Names, c.Addresses, c.Settings.FirstService(), c.Settings.Domain)
	for _, name := range names {
		if !c.covers(name) {
			return false
		}
	}
	for _, address := range addresses {
		if !c.covers(address.String()) {
			return false
		}
	}
	return true
}

func (c *Certificate) replace(ctx context.Context) error {
	cert, err := c.request(ctx)
	if err == nil {
		err = c.Keys.Replace(cert)
	}
	if err != nil {
		return fmt.Errorf("renew certificate: %w", err)
	}
	return nil
}

func (c *Certificate) request(ctx context.Context) ([]byte, error) {
	shared, err := readAPIAddress(ctx, c.State)
	if err != nil {
		return nil, err
	}
	addresses := slices.Clone(c.Addresses)
	if shared.IsValid() {
		addresses = append(addresses, shared)
	}
	csr, err := c.Keys.CSR(c.Names, addresses)
	if err != nil {
		return nil, err
	}
	cert, _, err := c.Issue(ctx, c.Keys.Self(), csr)
	return cert, err
}
