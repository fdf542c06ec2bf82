package membership

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/pki"
)

// renewTimeout limits one attempt to renew the certificate.
const renewTimeout = 20 * time.Second

// Renewer keeps the node's certificate valid.
type Renewer struct {
	// Name and Addresses are what the certificate must contain.
	Name      string
	Addresses []netip.Addr
	ID        *pki.KeyPair
	// Sign sends a certificate request to the control plane, and returns the certificate.
	Sign    func(ctx context.Context, csr []byte) ([]byte, error)
	Metrics *Metrics
	Log     *slog.Logger
}

// Run renews the node's certificate before it expires, and immediately if the
// certificate does not contain the node's current address. It returns when ctx ends.
func (r Renewer) Run(ctx context.Context) error {
	failed := func(err error) {
		r.Metrics.renewalFailed()
		r.Log.Warn("renew certificate failed", "err", err)
	}
	retry := backoff.Backoff{First: time.Second, Last: time.Minute}
	missing := func(a netip.Addr) bool { return r.ID.Leaf().VerifyHostname(a.String()) != nil }
	for first := true; slices.ContainsFunc(r.Addresses, missing); first = false {
		cert, err := r.request(ctx)
		if err == nil {
			err = r.ID.Replace(cert)
		}
		if err == nil {
			break // a member on this machine has the address in its own certificate
		}
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		if !first { // the first attempt usually precedes the session
			failed(err)
		}
	}
	return r.ID.RenewCertificate(ctx, r.request, failed)
}

// request asks the control plane for a new certificate.
func (r Renewer) request(ctx context.Context) ([]byte, error) {
	csr, err := r.ID.CSR([]string{r.Name}, r.Addresses)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	return r.Sign(ctx, csr)
}
