package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	day    = 24 * time.Hour
	caFile = "ingress-ca"
	// A leaf is replaced after leafPeriod. It is valid for much longer, so that clients accept the leaves of a node that has
	// booted with an old date. Apple's devices accept at most 825 days.
	leafPeriod = 30 * day
	leafLife   = 820 * day
	replaceCA  = "delete the Secret " + routing.Namespace + "/" + routing.CASecret +
		", and install the new root (wherry ingress ca) on all clients"
)

// authority follows the Secret of the ingress CA, and signs leaves when handshakes need them.
type authority struct {
	*Store
	changed wake.Signal
	loaded  latch
	events  reporter
	onDisk  rootPair

	lock   sync.Mutex
	pair   rootPair
	root   *tls.Certificate
	leaves map[string]*tls.Certificate
}

func newAuthority(s *Store) *authority {
	a := &authority{Store: s, changed: wake.New(), loaded: newLatch(), events: newReporter(s)}
	if s.restore(caFile, &a.onDisk) {
		if _, err := a.use(a.onDisk); err != nil {
			s.Log.Warn("read saved ingress CA failed", "err", err)
		} else {
			a.loaded.open()
		}
	}
	return a
}

func (a *authority) sync(ctx context.Context, w *wanted) (time.Duration, error) {
	a.events.forgetOthers(w.ca)
	a.lock.Lock()
	maps.DeleteFunc(a.leaves, func(name string, _ *tls.Certificate) bool { return !hasKey(w.ca, name) })
	a.lock.Unlock()
	if len(w.ca) == 0 {
		return never, nil
	}
	pair, err := a.readOrCreate(ctx, w.caDomains)
	if err != nil {
		a.loaded.open()
		return 0, fmt.Errorf("read the ingress CA: %w", err)
	}
	former := a.root // only this loop changes the field
	root, err := a.use(pair)
	a.loaded.open()
	if err == nil && pair != a.onDisk && a.save(caFile, pair) {
		a.onDisk = pair
	}
	// Without a version, the Secret may be created and deleted again between two configurations.
	settled := w.caVersion != "" && pair == a.onDisk
	for name, source := range w.ca {
		if err == nil && former != nil && !root.Equal(former.Leaf) {
			a.events.send(ctx, source, name, "root", kube.Warning, "RootChanged", fmt.Sprintf("The ingress CA has a new root, %q. "+
				"Clients refuse its certificates until you install that root (wherry ingress ca) on them.", root.Subject.CommonName))
		}
		settled = settled && err == nil && permits(root, name) // Warnings must be repeated
		switch {
		case err != nil:
			a.events.warn(ctx, source, name, "invalid", fmt.Sprintf(
				"The ingress CA is invalid (%v), so %s may get a self-signed certificate. Restore the CA, or %s.", err, name, replaceCA))
		case !permits(root, name):
			a.events.warn(ctx, source, name, "constraints", fmt.Sprintf(
				"A self-signed certificate is served for %s: the ingress CA was created for %s only. Use a name in these domains, or %s.",
				name, strings.Join(root.PermittedDNSDomains, ", "), replaceCA))
		default:
			a.events.issued(ctx, source, name, fmt.Sprintf("The certificate for %s comes from %q; wherry ingress ca prints that root.",
				name, root.Subject.CommonName))
		}
	}
	if settled {
		return never, nil
	}
	return a.idle, nil
}

func (a *authority) readOrCreate(ctx context.Context, domains []string) (rootPair, error) {
	secret, err := a.API.Secret(ctx, routing.CASecret)
	if errors.Is(err, kube.ErrNotFound) {
		if secret, err = newCA(domains, time.Now()); err == nil {
			secret, err = a.API.PutSecret(ctx, secret)
		}
		if errors.Is(err, kube.ErrConflict) { // another replica was first
			secret, err = a.API.Secret(ctx, routing.CASecret)
		}
	}
	return rootPair{Certificate: string(secret.Data["tls.crt"]), Key: string(secret.Data["tls.key"])}, err
}

// use makes pair the CA, and returns its certificate. After an error, the former CA is still used.
func (a *authority) use(pair rootPair) (*x509.Certificate, error) {
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.root == nil || pair != a.pair {
		root, err := certparse.KeyPair([]byte(pair.Certificate), []byte(pair.Key))
		if err != nil {
			return nil, err
		}
		if !root.Leaf.IsCA {
			return nil, errors.New("tls.crt is not the certificate of a CA")
		}
		a.pair = pair
		a.root = &root
		a.leaves = map[string]*tls.Certificate{}
	}
	return a.root.Leaf, nil
}

func permits(root *x509.Certificate, name string) bool {
	return len(root.PermittedDNSDomains) == 0 || domainOf(name, root.PermittedDNSDomains) != ""
}

// leaf returns nil if there is no CA that may sign name.
func (a *authority) leaf(name string, now time.Time) (*tls.Certificate, error) {
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.root == nil || !permits(a.root.Leaf, name) {
		return nil, nil
	}
	start := now.Truncate(leafPeriod).Add(-day)
	if start.Before(a.root.Leaf.NotBefore) {
		start = a.root.Leaf.NotBefore
	}
	if leaf := a.leaves[name]; leaf != nil && leaf.Leaf.NotBefore.Equal(start) {
		return leaf, nil
	}
	leaf, err := sign(&x509.Certificate{
		Subject: pkix.Name{Organization: []string{"Wherry ingress"}}, DNSNames: []string{name},
		NotBefore: start, NotAfter: start.Add(leafLife), KeyUsage: x509.KeyUsageDigitalSignature,
	}, a.root)
	if err == nil {
		a.leaves[name] = leaf
	}
	return leaf, err
}

// newCA returns a CA that can vouch only for servers with names in the given domains.
func newCA(domains []string, now time.Time) (kube.Secret, error) {
	root, err := sign(&x509.Certificate{
		Subject:   pkix.Name{CommonName: "Wherry ingress CA " + rand.Text()[:6]},
		NotBefore: now.Add(-leafPeriod), NotAfter: now.AddDate(30, 0, 0),
		IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
		PermittedDNSDomainsCritical: true, PermittedDNSDomains: domains,
		ExcludedIPRanges: []*net.IPNet{{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}, {IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}},
	}, nil)
	if err != nil {
		return kube.Secret{}, err
	}
	key, err := keyPEM(root.PrivateKey)
	return kube.Secret{Metadata: kube.Metadata{Name: routing.CASecret}, Type: "kubernetes.io/tls", Data: map[string][]byte{
		"tls.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate[0]}), "tls.key": key,
	}}, err
}

// selfSigned returns the default certificate. Its dates do not depend on the clock.
func selfSigned() (*tls.Certificate, error) {
	return sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "Wherry ingress default certificate"}, DNSNames: []string{"ingress.invalid"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC), KeyUsage: x509.KeyUsageDigitalSignature,
	}, nil)
}

// sign returns a certificate for servers, with a new key. Without an issuer, the certificate signs itself.
func sign(template *x509.Certificate, issuer *tls.Certificate) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template.BasicConstraintsValid = true
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return nil, err
	}
	leaf, err := certparse.Certificate(der)
	return &tls.Certificate{Certificate: append([][]byte{der}, issuer.Certificate...), PrivateKey: key, Leaf: leaf}, err
}

func keyPEM(key any) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

// rootPair is the CA's certificate and key, in PEM.
type rootPair struct {
	Certificate string `json:"certificate"`
	Key         string `json:"key"`
}
