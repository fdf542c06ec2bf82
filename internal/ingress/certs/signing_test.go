package certs

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const signatureTime = 100 * time.Millisecond

// slowSigner takes signatureTime, and counts the signatures that are in progress.
type slowSigner struct {
	crypto.Signer
	active atomic.Int64
}

func (s *slowSigner) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) {
	s.active.Add(1)
	defer s.active.Add(-1)
	time.Sleep(signatureTime)
	return nil, nil
}

func TestFloodOfCostlyHandshakesDelaysNoOtherNamespace(t *testing.T) {
	for _, tt := range []struct {
		name      string
		slots     int
		flooded   []string
		active    int64
		wantDelay time.Duration
	}{
		{"one namespace, several slots", 4, []string{"a"}, 1, 0},
		{"one namespace, one slot", 1, []string{"a"}, 1, signatureTime},
		{"more namespaces than slots", 2, []string{"a", "b", "c", "d"}, 2, 2 * signatureTime},
	} {
		faketime.Test(t, func(t *testing.T) {
			s, signer := newSigning(tt.slots), &slowSigner{}
			signFor := func(namespace string) error {
				_, err := costlyKey{Signer: signer, signing: s, namespace: namespace}.Sign(nil, nil, nil)
				return err
			}
			var flood sync.WaitGroup
			var refused atomic.Int64
			began := time.Now()
			for i := range (maxWaiting + 10) * len(tt.flooded) {
				flood.Go(func() {
					if errors.Is(signFor(tt.flooded[i%len(tt.flooded)]), errSigningBusy) {
						refused.Add(1)
					}
				})
			}
			sleep(signatureTime / 2)
			if signer.active.Load() != tt.active || refused.Load() != int64(10*len(tt.flooded)) {
				t.Errorf("%s: %d signatures at once and %d refused, want %d at once and 10 refused for each namespace",
					tt.name, signer.active.Load(), refused.Load(), tt.active)
			}

			asked := time.Now()
			err := signFor("other")
			if delay := time.Since(asked) - signatureTime; err != nil || delay > tt.wantDelay {
				t.Errorf("%s: another namespace waited for %v (%v), want at most %v", tt.name, delay, err, tt.wantDelay)
			}

			flood.Wait()
			if took := time.Since(began); took > maxWait+signatureTime || len(s.queues) > 0 {
				t.Errorf("%s: the flood ended after %v and left %d queues", tt.name, took, len(s.queues))
			}
		})
	}
}

func rsaKeyPair(bits int) *routing.KeyPair {
	key := must(rsa.GenerateKey(rand.Reader, bits))
	der := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key))
	return &routing.KeyPair{Certificate: certPEM(der), Key: string(must(keyPEM(key)))}
}

// handshake returns the server's error.
func (r *replica) handshake(name string, version uint16) error {
	near, far := net.Pipe()
	var client sync.WaitGroup
	defer client.Wait()
	defer near.Close()
	client.Go(func() {
		defer far.Close()
		_, _ = io.Copy(io.Discard, tls.Client(far, &tls.Config{ServerName: name, MaxVersion: version, InsecureSkipVerify: true}))
	})
	return tls.Server(near, &tls.Config{GetCertificate: r.GetCertificate}).Handshake()
}

func TestOnlyHandshakesWithCostlyKeysWait(t *testing.T) {
	large := rsaKeyPair(2304)
	cfg := routing.Config{
		KeyPairs: map[string]*routing.KeyPair{"a/large": large, "a/rsa": rsaKeyPair(2048), "a/ecdsa": keyPair("ecdsa", day)},
		Hosts:    map[string]*routing.Host{},
	}
	cfg.KeyPairs["b/large"] = &routing.KeyPair{Certificate: large.Certificate, Key: large.Key}
	tests := []struct {
		host, secret string
		want         error
	}{
		{"large.a", "a/large", errSigningBusy},
		{"rsa.a", "a/rsa", nil},
		{"ecdsa.a", "a/ecdsa", nil},
		{"large.b", "b/large", nil},
	}
	for _, tt := range tests {
		cfg.Hosts[tt.host] = &routing.Host{KeyPair: tt.secret}
	}
	r := newReplica(t, newAPI(), t.TempDir(), cfg)
	for range maxWaiting {
		r.signing.join("a")
	}
	for _, tt := range tests {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			// crypto/tls does not wrap the error of a signer.
			if err := r.handshake(tt.host, version); (err == nil) != (tt.want == nil) {
				t.Errorf("%s with %s: %v, want %v", tt.host, tls.VersionName(version), err, tt.want)
			}
		}
	}
}
