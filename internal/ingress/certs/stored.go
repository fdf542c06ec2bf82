package certs

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	acmeFile = "certificates"
	// The keys of a certificate's Secret.
	chainKey, keyKey, serverKey = "value", "key", "server"
)

// certificate is a certificate of an ACME server. The exported fields are saved on the node. Handshakes and the metric
// read only Secret.Data and tls, which never change; the other fields belong to the orderer's loop.
type certificate struct {
	Secret kube.Secret
	// Unstored means that this replica has ordered the certificate, but could not write the Secret yet.
	Unstored bool

	tls     tls.Certificate
	deleted bool // the Secret is gone or damaged; the certificate is served until it is replaced
	expires time.Time
	renewAt time.Time
	asked   time.Time // when the ACME server was last asked for renewal information
}

func parseCertificate(secret kube.Secret) (*certificate, error) {
	pair, err := certparse.KeyPair(secret.Data[chainKey], secret.Data[keyKey])
	if err != nil {
		return nil, fmt.Errorf("certificate %s: %w", secret.Name, err)
	}
	from := pair.Leaf.NotBefore
	to := pair.Leaf.NotAfter
	return &certificate{Secret: secret, tls: pair, expires: to, renewAt: to.Add(-to.Sub(from) / 3), asked: time.Now()}, nil
}

// isCurrent reports whether the certificate, which may be nil, needs no order.
func (c *certificate) isCurrent(w *wanted, now time.Time) bool {
	exists := c != nil && !c.deleted
	return exists && c.isFrom(w.options.Server) && now.Before(c.renewAt)
}

// isFrom reports whether an ACME server has issued the certificate.
func (c *certificate) isFrom(server string) bool { return string(c.Secret.Data[serverKey]) == server }

// secretName returns the name of the Secret with the certificate for a managed name.
func secretName(name string) string {
	secret := "certificate-" + name
	if domain, ok := strings.CutPrefix(name, "*."); ok {
		secret = "wildcard-" + domain
	}
	if first, _, _ := strings.Cut(secret, "."); len(first) > 63 || len(secret) > 253 {
		return "long-" + digest(name)
	}
	return secret
}

func digest(values ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", values)) // fmt sorts maps
	return fmt.Sprintf("%x", sum[:12])
}

// certificate returns nil if name has none.
func (o *orderer) certificate(name string) *certificate { return o.all()[secretName(name)] }

// all returns the certificates by the names of their Secrets. The map is never modified.
func (o *orderer) all() map[string]*certificate { return *o.certificates.Load() }

func (o *orderer) restoreAll() {
	var onDisk []certificate
	all := map[string]*certificate{}
	o.restore(acmeFile, &onDisk)
	for _, s := range onDisk {
		c, err := parseCertificate(s.Secret)
		if err != nil {
			o.Log.Warn("read saved certificate failed", "err", err)
			continue
		}
		c.Unstored = s.Unstored
		all[c.Secret.Name] = c
	}
	o.certificates.Store(&all)
}

// setAll serves the given certificates, and saves them on the node.
func (o *orderer) setAll(all map[string]*certificate) {
	o.fileIsStale = o.fileIsStale || !maps.Equal(all, o.all())
	o.certificates.Store(&all)
	if o.fileIsStale {
		o.fileIsStale = !o.save(acmeFile, slices.Collect(maps.Values(all)))
	}
}

// list reads all certificates, and deletes those that are unused and expired.
func (o *orderer) list(ctx context.Context, w *wanted) error {
	secrets, err := o.API.Secrets(ctx, routing.CertificateLabel+"=true")
	if err != nil {
		return err
	}
	used := map[string]bool{}
	for name := range w.acme {
		used[secretName(name)] = true
	}
	all := map[string]*certificate{}
	for _, secret := range secrets {
		c := o.all()[secret.Name]
		if c == nil || !maps.EqualFunc(c.Secret.Data, secret.Data, slices.Equal) {
			if c, err = parseCertificate(secret); err != nil {
				o.Log.Warn("read certificate failed", "err", err)
				continue
			}
		}
		if !used[secret.Name] && time.Now().After(c.expires) {
			err := o.API.DeleteSecret(ctx, secret)
			if err == nil || errors.Is(err, kube.ErrNotFound) {
				continue
			}
			o.Log.Warn("delete expired certificate failed", "secret", secret.Name, "err", err)
		}
		c.deleted = false
		all[secret.Name] = c
	}
	for name, c := range o.all() {
		if all[name] == nil && used[name] {
			c.deleted = true
			all[name] = c
		}
	}
	o.setAll(all)
	return nil
}

// storeNew writes the Secrets of the certificates that only this replica has.
func (o *orderer) storeNew(ctx context.Context, w *wanted) error {
	for _, c := range o.all() {
		if !c.Unstored {
			continue
		}
		err := o.modify(ctx, c.Secret.Name, func(secret *kube.Secret) error {
			// While this replica was cut off, another one may have stored a newer certificate.
			if other, err := parseCertificate(*secret); err != nil || !other.tls.Leaf.NotBefore.After(c.tls.Leaf.NotBefore) {
				secret.Labels = c.Secret.Labels
				secret.Data = c.Secret.Data
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("store the new certificate %s: %w", c.Secret.Name, err)
		}
		c.Unstored = false
		o.fileIsStale = true
		o.setAll(o.all())
		for name, source := range w.acme {
			if secretName(name) == c.Secret.Name {
				o.events.issued(ctx, source, name, fmt.Sprintf("%s has a new certificate, valid until %s.", name, utc(c.expires)))
			}
		}
	}
	return nil
}

// read returns a Secret without data and ResourceVersion if the API server says that there is none.
func (s *Store) read(ctx context.Context, name string) (kube.Secret, error) {
	secret, err := s.API.Secret(ctx, name)
	if errors.Is(err, kube.ErrNotFound) {
		secret = kube.Secret{Metadata: kube.Metadata{Name: name}}
		err = nil
	}
	if secret.Data == nil {
		secret.Data = map[string][]byte{}
	}
	return secret, err
}

// modify creates or changes a Secret.
func (s *Store) modify(ctx context.Context, name string, change func(*kube.Secret) error) error {
	secret, err := s.read(ctx, name)
	if err == nil {
		err = change(&secret)
	}
	if err == nil {
		_, err = s.API.PutSecret(ctx, secret)
	}
	return err
}
