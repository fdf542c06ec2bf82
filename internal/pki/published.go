package pki

import (
	"crypto/x509"
	"fmt"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/certparse"
)

// PublishedFile is the name, in noded's run directory, of the copy of its certificate that all users can read.
const PublishedFile = "node.crt"

// Publish keeps a copy of the certificate in a file that all users can read.
func (k *KeyPair) Publish(file string) error {
	k.change.Lock()
	defer k.change.Unlock()
	k.published = file
	return k.publishLocked()
}

func (k *KeyPair) publishLocked() error {
	if k.published == "" {
		return nil
	}
	return atomicfile.Write(k.published, EncodeCertificate(k.Leaf().Raw), 0o644)
}

// NodeOf returns the name of the node whose certificate is in a file. Unless one of the CAs (PEM) has issued it to a node, the error
// wraps ErrNotOurs. Validity dates are ignored, as for all nodes.
func NodeOf(file string, cas []byte) (string, error) {
	der, err := readPEM(file, "CERTIFICATE")
	if err != nil {
		return "", err
	}
	c, err := certparse.Certificate(der)
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	roots := x509.NewCertPool()
	if !certparse.AppendToPool(roots, cas) || peerOf(c).Role != Node {
		return "", ErrNotOurs
	}
	if err := chainToAny(c, roots, x509.ExtKeyUsageClientAuth); err != nil {
		return "", err
	}
	return peerOf(c).Name, nil
}
