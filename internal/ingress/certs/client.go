package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
	"go.uber.org/zap"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

const accountSecret = "acme-accounts"

// client talks to one ACME server.
type client struct {
	orderer *orderer
	options routing.ACME
	lazy    *certmagic.ACMEIssuer
}

// issuer creates certmagic's part when it is first needed: the system's root certificates take memory.
func (c *client) issuer() *certmagic.ACMEIssuer {
	if c.lazy != nil {
		return c.lazy
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		c.orderer.Log.Warn("read the system's root certificates failed", "err", err)
		roots = x509.NewCertPool()
	}
	certparse.AppendToPool(roots, []byte(c.options.RootCAs))
	// The issuer uses nothing of the Config but the Storage. certmagic.New would start a cache with a scheduler.
	c.lazy = certmagic.NewACMEIssuer(&certmagic.Config{Storage: storage{c.orderer}}, certmagic.ACMEIssuer{
		CA: c.options.Server, TestCA: c.options.Server, Email: c.options.Email, Agreed: true, TrustedRoots: roots,
		DisableTLSALPNChallenge: true, CertObtainTimeout: 2 * time.Minute, Logger: zap.NewNop(),
		// certmagic finds this port in use, and leaves the answer to Challenges.
		ListenHost: "127.0.0.1", AltHTTPPort: c.orderer.httpPort,
	})
	return c.lazy
}

// date returns the server's date, or the local date if the server names none.
func (c *client) date(ctx context.Context) (time.Time, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.options.Server, nil)
	if err != nil {
		return time.Time{}, err
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: c.issuer().TrustedRoots}, DisableKeepAlives: true,
		MaxResponseHeaderBytes: connlimit.MaxResponseHeader,
	}
	resp, err := (&http.Client{Transport: transport, Timeout: 30 * time.Second}).Do(req)
	if err != nil {
		return time.Time{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return time.Time{}, fmt.Errorf("%s answers %s", c.options.Server, resp.Status)
	}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		return date, nil
	}
	return time.Now(), nil
}

// obtain orders a certificate with a new key. Its error names the remedy. The caller holds the lock, and has called issuer.
func (c *client) obtain(ctx context.Context, name string) (*certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	const openPort = "Make sure that the name resolves to an address whose port 80 leads to the ingress"
	if !usesDNS01(name, c.options.DNS) {
		cert, err := c.issue(ctx, name, nil)
		return cert, withRemedy(err, openPort+", or set up DNS-01 in the Secret "+providerSecret)
	}
	solver, err := newDNSSolver(c.orderer, name, c.options.DNS)
	if err != nil {
		return nil, withRemedy(err, "Check the Secret "+providerSecret)
	}
	unusable := solver.locate(ctx)
	switch {
	case unusable == nil:
		cert, err := c.issue(ctx, name, solver)
		return cert, withRemedy(err, "Check the Secret "+providerSecret)
	case strings.HasPrefix(name, "*."):
		return nil, unusable
	}
	// A domain that is named for its wildcard may have public names without a CNAME.
	cert, err := c.issue(ctx, name, nil)
	return cert, withRemedy(err, fmt.Sprintf("%s. HTTP-01 was used because %v", openPort, unusable))
}

// withRemedy returns nil for nil. It shortens the text of err, which comes from other servers.
func withRemedy(err error, remedy string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%.600s. %s", err.Error(), remedy)
}

// issue uses HTTP-01 if solver is nil.
func (c *client) issue(ctx context.Context, name string, solver acmez.Solver) (*certificate, error) {
	issuer := *c.lazy // each order has its own solver, and all share the connections
	issuer.DNS01Solver = solver
	if err := issuer.PreCheck(ctx, []string{name}, false); err != nil {
		return nil, err
	}
	csr, key, err := newRequest(name)
	if err != nil {
		return nil, err
	}
	issued, err := issuer.Issue(ctx, csr)
	if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Detail != "" {
		return nil, errors.New("the ACME server says: " + problem.Detail)
	} else if err != nil {
		return nil, err
	}
	return parseCertificate(kube.Secret{
		Metadata: kube.Metadata{Name: secretName(name), Labels: map[string]string{routing.CertificateLabel: "true"}},
		Data:     map[string][]byte{chainKey: issued.Certificate, keyKey: key, serverKey: []byte(c.options.Server)},
	})
}

// newRequest returns a certificate request, and its key in PEM.
func newRequest(name string) (*x509.CertificateRequest, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
	if err != nil {
		return nil, nil, err
	}
	csr, err := certparse.Request(der)
	if err != nil {
		return nil, nil, err
	}
	encoded, err := keyPEM(key)
	return csr, encoded, err
}

// renewalTime returns the middle of the window in which the server wants a certificate to be renewed.
func (c *client) renewalTime(ctx context.Context, cert *certificate) (time.Time, error) {
	info, err := c.issuer().GetRenewalInfo(ctx, certmagic.Certificate{Certificate: cert.tls})
	if errors.Is(err, acme.ErrUnsupported) {
		return cert.renewAt, nil
	}
	window := info.SuggestedWindow
	return window.Start.Add(window.End.Sub(window.Start) / 2), err
}

// storage is the certmagic.Storage of an issuer, which keeps accounts and HTTP-01 challenges there. The issuer runs only
// under the ledger's lock, so its own lock, for the registration of an account, concerns only this process.
type storage struct{ orderer *orderer }

func isChallenge(key string) bool { return strings.Contains(key, "/challenge_tokens/") }

// accountKey returns a valid key of a Secret's data.
func accountKey(key string) string { return digest(key) + path.Ext(key) }

func (s storage) Store(ctx context.Context, key string, value []byte) error {
	if isChallenge(key) {
		var c acme.Challenge
		if err := json.Unmarshal(value, &c); err != nil {
			return err
		}
		return s.orderer.holding(ctx, func(l *ledger) { l.Challenges[c.Identifier.Value] = challenge{c.Token, c.KeyAuthorization} })
	}
	return s.orderer.modify(ctx, accountSecret, func(secret *kube.Secret) error {
		secret.Data[accountKey(key)] = value
		return nil
	})
}

func (s storage) Load(ctx context.Context, key string) ([]byte, error) {
	secret, err := s.orderer.read(ctx, accountSecret)
	if err != nil {
		// Not wrapped: a missing file of the service account is an fs.ErrNotExist too.
		return nil, fmt.Errorf("read the ACME account: %v", err) //nolint:errorlint // see above
	}
	if value, ok := secret.Data[accountKey(key)]; ok {
		return value, nil
	}
	return nil, fs.ErrNotExist
}

func (s storage) Delete(ctx context.Context, key string) error {
	if isChallenge(key) {
		return nil // the end of the order removes it
	}
	return s.orderer.modify(ctx, accountSecret, func(secret *kube.Secret) error {
		delete(secret.Data, accountKey(key))
		return nil
	})
}

func (s storage) Exists(ctx context.Context, key string) bool {
	_, err := s.Load(ctx, key)
	return !errors.Is(err, fs.ErrNotExist)
}

// List keeps certmagic from choosing the account of a former email address.
func (storage) List(context.Context, string, bool) ([]string, error) {
	return nil, errors.ErrUnsupported
}

func (storage) Stat(context.Context, string) (certmagic.KeyInfo, error) {
	return certmagic.KeyInfo{}, errors.ErrUnsupported
}

func (s storage) Lock(ctx context.Context, _ string) error {
	select {
	case s.orderer.registering <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s storage) Unlock(context.Context, string) error {
	<-s.orderer.registering
	return nil
}
