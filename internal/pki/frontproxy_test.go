package pki

import (
	"crypto/x509"
	"testing"
	"time"
)

// TestFrontProxy checks that extensions can always verify the certificate, and that the cluster refuses it.
func TestFrontProxy(t *testing.T) {
	const day = 24 * time.Hour
	start := time.Now()
	var proxy FrontProxy
	for range 2 { // the second CA replaces the first
		ca, err := NewAuthority("c", start)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AddCert(ca.Certificate())
		for _, after := range []time.Duration{0, 9 * day, 31 * day, 400 * day, day, 0} {
			now := start.Add(after)
			cert, err := proxy.Certificate(ca, now)
			if err != nil {
				t.Fatal(err)
			}
			if next, err := proxy.Certificate(ca, now); next != cert {
				t.Errorf("after %v: renewed without a reason: %v", after, err)
			}
			leaf, err := x509.ParseCertificate(cert.Certificate[0])
			if err != nil {
				t.Fatal(err)
			}
			_, err = leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now,
				KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
			if err != nil || len(leaf.Subject.Organization) > 0 {
				t.Errorf("after %v: %v, %v", after, leaf.Subject, err)
			}
			v := NewVerifier(ca.Certificate(), func(Peer) error { return nil }, func() time.Time { return now })
			if p, err := v.Certificate(leaf); err == nil {
				t.Errorf("after %v, the cluster accepts the certificate as %s", after, p.User)
			}
		}
	}
}
