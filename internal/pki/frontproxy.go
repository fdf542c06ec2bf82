package pki

import (
	"crypto/tls"
	"sync"
	"time"
)

// FrontProxy holds the certificate that a member shows to extension API servers. The certificate has a key of its own, which
// is never stored, and gives no rights in the cluster. The zero value is ready, and safe for concurrent use.
type FrontProxy struct {
	mu     sync.Mutex
	cert   *tls.Certificate
	signer *Authority
	issued time.Time
}

// Certificate returns the same certificate until the CA changes, a third of its life is over, or the clock is set back.
func (f *FrontProxy) Certificate(ca *Authority, now time.Time) (*tls.Certificate, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now = now.Round(0) // certificates follow the wall clock
	age := now.Sub(f.issued)
	fresh := age > -skew/2 && age < HostLife/3
	if fresh && f.cert != nil && f.signer.cert.Equal(ca.cert) {
		return f.cert, nil
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	der, err := ca.Sign(key.Public(), Request{User: FrontProxyUser}, now)
	if err != nil {
		return nil, err
	}
	f.cert = &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	f.signer = ca
	f.issued = now
	return f.cert, nil
}
