package pki

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// Reasons to reject a certificate, for errors.Is.
var (
	ErrNotOurs = errors.New("certificate is not of this cluster's CA")
	ErrExpired = errors.New("certificate has expired")
	ErrPinned  = errors.New("key is not the one the cluster has pinned")
	// ErrRemoved means that the key was removed from the cluster. That is permanent: to
	// join again, a machine needs a new key. errors.Is also finds it in a member's answer.
	ErrRemoved error = removedError{}
)

type removedError struct{}

func (removedError) Error() string { return ErrPinned.Error() + ": it was removed from the cluster" }

func (removedError) Unwrap() error { return ErrPinned }

// CauseType implements apierr.Cause.
func (removedError) CauseType() string { return "KeyRemoved" }

// maxVerified is the number of verified certificates that a Verifier caches.
const maxVerified = 4096

// Verifier identifies the peer of a connection. It is called for every request, not
// once per connection, so that removed members and nodes and users with expired
// certificates are rejected at once. Only the result of the signature check is cached.
type Verifier struct {
	// CAs returns the current CAs, as the same pointer until they change. If fresh is set, it first
	// catches up with the other members. Set CAs before the Verifier is used; the default returns
	// the CA passed to NewVerifier.
	CAs func(fresh bool) *CAs
	// pinned returns an error for a member or node whose key differs from its pinned key.
	pinned func(Peer) error
	now    func() time.Time

	mu   sync.Mutex
	cas  *CAs                       // the CAs that ours was checked against
	ours map[[sha256.Size]byte]bool // whether the certificate is of a former CA
}

// NewVerifier returns a Verifier for the cluster of ca. It calls pinned for every member and node
// whose certificate is signed by the CA; to reject a peer, pinned should return an error that wraps
// [ErrPinned]. now is the clock for checking users' certificates.
func NewVerifier(ca *x509.Certificate, pinned func(Peer) error, now func() time.Time) *Verifier {
	cas := &CAs{current: ca}
	return &Verifier{CAs: func(bool) *CAs { return cas }, pinned: pinned, now: now}
}

// Peer returns the peer of a connection. A connection without a certificate has the
// role NoRole, which is not an error.
func (v *Verifier) Peer(s *tls.ConnectionState) (Peer, error) {
	if s == nil || len(s.PeerCertificates) == 0 {
		return Peer{}, nil
	}
	return v.peer(s.PeerCertificates[0], s.PeerCertificates[1:])
}

// FromContext returns the caller of a gRPC method, see Peer.
func (v *Verifier) FromContext(ctx context.Context) (Peer, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Peer{}, nil
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return Peer{}, nil
	}
	return v.Peer(&info.State)
}

// Certificate returns the peer that a client certificate identifies. The TLS handshake
// must have proved that the client holds its key.
func (v *Verifier) Certificate(c *x509.Certificate) (Peer, error) { return v.peer(c, nil) }

// peer is Certificate, given also the other certificates that the client presented.
func (v *Verifier) peer(c *x509.Certificate, shown []*x509.Certificate) (Peer, error) {
	p := peerOf(c)
	if p.User == FrontProxyUser {
		return Peer{}, fmt.Errorf("%q: the certificate is only for extension API servers", p.User)
	}
	var err error
	if p.Former, err = v.signed(c, shown, p.Role == User); err != nil {
		return Peer{}, fmt.Errorf("%q: %w", p.User, err)
	}
	if p.Role == User {
		if p.Former {
			return Peer{}, fmt.Errorf("%q: %w: that CA was replaced, and the user needs a new certificate", p.User, ErrNotOurs)
		}
		now := v.now()
		if now.Before(c.NotBefore) {
			return Peer{}, fmt.Errorf("%q: %w: it is valid from %s", p.User, ErrExpired, c.NotBefore.Format(time.RFC3339))
		}
		if now.After(c.NotAfter) {
			return Peer{}, fmt.Errorf("%q: %w on %s", p.User, ErrExpired, c.NotAfter.Format(time.RFC3339))
		}
		return p, nil
	}
	if err := v.pinned(p); err != nil {
		return Peer{}, fmt.Errorf("%s %q: %w", p.Role, p.Name, err)
	}
	return p, nil
}

// signed checks that c is a client certificate signed by one of the cluster's CAs, and
// caches the result. Only users need fresh CAs: members and nodes are identified by
// their pinned key, and members must authenticate each other before any of them can
// read the latest state.
func (v *Verifier) signed(c *x509.Certificate, shown []*x509.Certificate, fresh bool) (former bool, err error) {
	sum := sha256.Sum256(c.Raw)
	cas := v.CAs(false)
	v.mu.Lock()
	former, ok := v.ours[sum]
	ok = ok && v.cas == cas
	v.mu.Unlock()
	if ok {
		return former, nil
	}
	if fresh {
		cas = v.CAs(true)
	}
	if former, err = cas.check(c, shown, x509.ExtKeyUsageClientAuth); err != nil {
		return false, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.cas != cas || len(v.ours) >= maxVerified {
		v.cas = cas
		v.ours = map[[sha256.Size]byte]bool{}
	}
	v.ours[sum] = former
	return former, nil
}

// chain verifies everything about c except its dates: it verifies c as of a time at
// which it was valid.
func chain(c, ca *x509.Certificate, usage x509.ExtKeyUsage) error {
	roots := x509.NewCertPool()
	roots.AddCert(ca)
	return chainToAny(c, roots, usage)
}

func chainToAny(c *x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) error {
	_, err := c.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: c.NotBefore.Add(skew), KeyUsages: []x509.ExtKeyUsage{usage}})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotOurs, err)
	}
	return nil
}

// ServerConfig returns the configuration of every listener, HTTPS and gRPC. It requests
// a client certificate without requiring one and leaves identifying the client to a
// [Verifier], so that a rejection can state the reason. TLS itself proves that the
// client holds the key.
func (k *KeyPair) ServerConfig() *tls.Config {
	return &tls.Config{
		MinVersion:            tls.VersionTLS12,
		ClientAuth:            tls.RequestClientCert,
		VerifyPeerCertificate: certparse.CheckChain,
		GetCertificate:        func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return k.cert.Load(), nil },
	}
}

// ClientConfig returns the configuration with which members and nodes connect to a
// controld, under any name or address. The server must have a member's certificate
// signed by the CA, and accept must return nil for it; accept can require a certain
// member or check pinned keys. An accept that does not check pinned keys must refuse
// peers whose Former is set, since the key of a replaced CA may have leaked. A nil
// accept allows every other member. Validity dates are ignored.
func (k *KeyPair) ClientConfig(accept func(Peer) error) *tls.Config {
	c := clientConfig(func(s tls.ConnectionState) error {
		return server(s, k.cas.Load(), accept)
	})
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return k.cert.Load(), nil }
	return c
}

// JoinConfig returns the configuration for the first connection of a machine that has
// only a token. The server must have a member's certificate signed by the CA that the
// token names. The client presents no certificate.
func JoinConfig(t Token) *tls.Config {
	return clientConfig(func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) < 2 {
			return fmt.Errorf("%w: the server does not present its cluster's CA", ErrTokenWrongCA)
		}
		ca := s.PeerCertificates[1]
		if err := t.CheckCA(ca); err != nil {
			return err
		}
		return server(s, &CAs{current: ca}, nil)
	})
}

// clientConfig replaces the standard verification, which would check dates and host
// names, with verify.
func clientConfig(verify func(tls.ConnectionState) error) *tls.Config {
	return &tls.Config{
		MinVersion:            tls.VersionTLS13,
		InsecureSkipVerify:    true, // verify replaces it and must not be nil
		VerifyConnection:      verify,
		VerifyPeerCertificate: certparse.CheckChain,
	}
}

// server verifies the certificate that a server presented.
func server(s tls.ConnectionState, cas *CAs, accept func(Peer) error) error {
	if len(s.PeerCertificates) == 0 {
		return fmt.Errorf("%w: the server presented no certificate", ErrNotOurs)
	}
	c := s.PeerCertificates[0]
	p := peerOf(c)
	var err error
	if p.Former, err = cas.check(c, s.PeerCertificates[1:], x509.ExtKeyUsageServerAuth); err != nil {
		return fmt.Errorf("server %q: %w", p.User, err)
	}
	if p.Role != Member {
		return fmt.Errorf("server %q: %w: not a %s", p.User, ErrNotOurs, Member)
	}
	if accept == nil && p.Former {
		return fmt.Errorf("server %q: %w: that CA was replaced", p.User, ErrNotOurs)
	}
	if accept == nil {
		return nil
	}
	if err := accept(p); err != nil {
		return fmt.Errorf("server %q: %w", p.User, err)
	}
	return nil
}
