package certs

import (
	"crypto"
	"crypto/rsa"
	"errors"
	"io"
	"sync"
	"time"
)

const (
	// maxCheapPrime is the largest prime, in bits, of an RSA key of 2,048 bits. A signature with twice the size takes at
	// least eight times as long.
	maxCheapPrime = 1024 + 64
	// Limits of the handshakes that wait for the costly keys of one namespace.
	maxWaiting = 256
	maxWait    = 5 * time.Second
)

var errSigningBusy = errors.New("too many handshakes are waiting for a large RSA key")

// signing limits the processor time for costly keys. A tenant chooses the key, and anybody can ask for a signature by a
// ClientHello. A namespace makes one such signature at a time, and namespaces take turns. Other keys never wait.
type signing struct {
	slots chan struct{} // the head of each queue waits here

	mu     sync.Mutex
	queues map[string]*signingQueue // of the namespaces that are signing
}

// signingQueue has the handshakes of one namespace.
type signingQueue struct {
	head   chan struct{}
	length int // guarded by signing.mu
}

func newSigning(slots int) *signing {
	return &signing{slots: make(chan struct{}, slots), queues: map[string]*signingQueue{}}
}

// limited returns the key with which the handshakes of a namespace sign.
func (s *signing) limited(namespace string, key crypto.PrivateKey) crypto.PrivateKey {
	k, ok := key.(*rsa.PrivateKey)
	if !ok || max(k.Primes[0].BitLen(), k.Primes[1].BitLen()) <= maxCheapPrime {
		return key
	}
	return costlyKey{Signer: k, signing: s, namespace: namespace}
}

// join adds a handshake to the queue of a namespace. It returns nil if the queue is full.
func (s *signing) join(namespace string) *signingQueue {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[namespace]
	if q == nil {
		q = &signingQueue{head: make(chan struct{}, 1)}
		s.queues[namespace] = q
	}
	if q.length == maxWaiting {
		return nil
	}
	q.length++
	return q
}

func (s *signing) leave(namespace string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[namespace]
	q.length--
	if q.length == 0 {
		delete(s.queues, namespace)
	}
}

// costlyKey waits for its namespace's turn before it signs.
type costlyKey struct {
	crypto.Signer
	signing   *signing
	namespace string
}

// Sign implements crypto.Signer.
func (k costlyKey) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	q := k.signing.join(k.namespace)
	if q == nil {
		return nil, errSigningBusy
	}
	defer k.signing.leave(k.namespace)
	timeout := time.After(maxWait)
	for _, lock := range []chan struct{}{q.head, k.signing.slots} {
		select {
		case lock <- struct{}{}:
			defer func() { <-lock }()
		case <-timeout:
			return nil, errSigningBusy
		}
	}
	return k.Signer.Sign(random, digest, opts)
}
