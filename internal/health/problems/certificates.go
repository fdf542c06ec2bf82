package problems

import (
	"cmp"
	"crypto/x509"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
)

// hostCertificate is the certificate with which ingressd serves a host.
type hostCertificate struct {
	host string
	// owner is the Ingress, the Gateway, the ListenerSet or the route that has asked for the certificate.
	owner api.Key
	// leaf is nil if the host has no certificate yet.
	leaf *x509.Certificate
	// issuer says for people where the certificate comes from.
	issuer string
	// secret is the name of the user's Secret, or "" if the cluster manages the certificate.
	secret string
	// source is the same for the hosts that share a certificate.
	source string
}

// checkCertificates lists the certificate of each host, and reports those that are missing or expire. No finding becomes the
// consequence of another namespace's host, since that namespace could then hide it.
func checkCertificates(s *search, config routing.Config) {
	list := hostCertificates(s, config)
	lent := map[string]bool{} // the Secrets that other namespaces use, by source
	for _, c := range list {
		if c.secret != "" && c.secretKey().Namespace != c.owner.Namespace {
			lent[c.source] = true
		}
	}
	byOwner := firstOfGroup[api.Key]{}
	bySource := firstOfGroup[[2]string]{}
	for _, c := range list {
		s.Certificates = append(s.Certificates, c.served(s.kindOf(c.owner)))
		f := certificateTrouble(s, c)
		if f == nil {
			continue
		}
		suggestCertificate(s, f, c)
		if lent[c.source] {
			f.blame(reportSecret(s, c))
		} else {
			byOwner.add(c.owner, f)
			bySource.add([2]string{c.owner.Namespace, c.source}, f)
		}
		s.add(f)
	}
}

func (c hostCertificate) secretKey() api.Key { return keyOf(secrets, path.Dir(c.source), c.secret) }

// reportSecret returns the finding of the Secret with a certificate that is in trouble.
func reportSecret(s *search, c hostCertificate) *Finding {
	if f := s.find(c.secretKey(), aspectCertificate); f != nil {
		return f
	}
	c.owner = c.secretKey()
	c.host = "this Secret"
	f := certificateTrouble(s, c)
	suggestCertificate(s, f, c)
	return s.add(f)
}

// oneRoutePerNamespace returns the source of each namespace's first route on a host.
func oneRoutePerNamespace(host *routing.Host) map[string]routing.Source {
	sources := map[string]routing.Source{}
	if host.Default != nil {
		sources[host.Default.Source.Namespace] = host.Default.Source
	}
	for _, r := range slices.Backward(host.Routes) {
		sources[r.Source.Namespace] = r.Source
	}
	return sources
}

// hostCertificates returns the certificates of the hosts and listeners that are served with TLS, sorted by host.
func hostCertificates(s *search, config routing.Config) []hostCertificate {
	managed := managedCertificates(s)
	root := ingressCA(s) // its certificates are issued on demand, and last while it does
	var list []hostCertificate
	var leaves answers[string, *x509.Certificate] // thousands of hosts may share a large certificate
	add := func(host string, owner routing.Source, keyPair, managedName string) {
		c := hostCertificate{host: host, owner: sourceKey(owner)}
		switch {
		case keyPair != "":
			c.leaf = leaves.get(keyPair, func() *x509.Certificate { return ingresses.Leaf([]byte(config.KeyPairs[keyPair].Certificate)) })
			c.secret = path.Base(keyPair)
			c.issuer = "Secret " + c.secret
			c.source = keyPair
		case managedName == "":
			return
		case ingresses.FromCA(config.Options, managedName):
			c.leaf = root
			c.issuer = "ingress CA"
		default:
			c.leaf = managed[managedName]
			c.issuer = "ACME"
			c.source = managedName
		}
		list = append(list, c)
	}
	for key, host := range config.Hosts {
		name, _ := routing.HostOf(key)
		for _, source := range oneRoutePerNamespace(host) {
			add(name, source, host.KeyPair, host.Managed)
		}
	}
	for _, port := range config.Ports {
		for _, l := range port.Listeners {
			owner := cmp.Or(l.CertificateSource, port.Gateway)
			add(l.Hostname, owner, "", l.Managed)
			for _, keyPair := range l.KeyPairs {
				add(cmp.Or(l.Hostname, "*"), owner, keyPair, "")
			}
		}
	}
	order := func(a, b hostCertificate) int {
		return cmp.Or(strings.Compare(a.host, b.host), compareKeys(a.owner, b.owner), strings.Compare(a.source, b.source))
	}
	slices.SortFunc(list, order)
	return slices.CompactFunc(list, func(a, b hostCertificate) bool { return order(a, b) == 0 })
}

// managedCertificates returns the certificates that ingressd has obtained by ACME.
func managedCertificates(s *search) map[string]*x509.Certificate {
	var stored []*corev1.Secret
	for _, secret := range each[*corev1.Secret](s, secrets, routing.Namespace) {
		if secret.Labels[routing.CertificateLabel] == "true" {
			stored = append(stored, secret)
		}
	}
	return ingresses.Managed(stored)
}

// ingressCA returns the root certificate of the ingress CA, or nil.
func ingressCA(s *search) *x509.Certificate {
	secret := get[*corev1.Secret](s, keyOf(secrets, routing.Namespace, routing.CASecret))
	if secret == nil {
		return nil
	}
	return ingresses.Leaf(secret.Data[corev1.TLSCertKey])
}

func (c hostCertificate) served(kind string) *wherryv1.ServedCertificate {
	served := &wherryv1.ServedCertificate{
		Host:   c.host,
		Source: &wherryv1.Subject{Kind: kind, Namespace: c.owner.Namespace, Name: c.owner.Name},
		Issuer: c.issuer,
	}
	if c.leaf != nil {
		served.ExpireTime = prototime.Stamp(c.leaf.NotAfter)
	}
	return served
}

// certificateTrouble returns a finding without a remedy, or nil if a certificate is in order.
func certificateTrouble(s *search, c hostCertificate) *Finding {
	f := &Finding{Key: c.owner, Aspect: aspectCertificate}
	switch {
	case c.leaf == nil:
		f.Reason = "CertificateMissing"
		f.Since = s.past(lastChange(s.lookup(c.owner)))
		f.Cause = c.host + " has no certificate yet, so browsers warn"
		f.Quiet = s.recent(f.Since, 5*patience)
		f.blame(cmp.Or(s.failure(proxyKey), s.failure(keyOf(daemonSets, routing.Namespace, routing.Name))))
	case s.now.Before(expiryNotice(c.leaf)):
		return nil
	case s.now.Before(c.leaf.NotAfter):
		f.Reason = "CertificateExpiring"
		f.Since = expiryNotice(c.leaf)
		f.Cause = "the certificate of " + c.host + " expires on " + c.leaf.NotAfter.Format(time.DateOnly)
	default:
		f.Reason = "CertificateExpired"
		f.Since = c.leaf.NotAfter
		f.Cause = "the certificate of " + c.host + " expired on " + c.leaf.NotAfter.Format(time.DateOnly)
		f.Critical = true
	}
	return f
}

// expiryNotice returns when a certificate should have been renewed: two weeks before it expires, or
// when a fifth of its lifetime remains if that is later.
func expiryNotice(leaf *x509.Certificate) time.Time {
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	return leaf.NotAfter.Add(-min(14*24*time.Hour, lifetime/5))
}

// suggestCertificate sets the remedy, and quotes why the cluster cannot obtain a certificate.
func suggestCertificate(s *search, f *Finding, c hostCertificate) {
	if c.secret != "" {
		const create = "create secret tls %s --cert=CERT --key=KEY --dry-run=client -o yaml"
		secret := c.secretKey()
		f.keyPairs = []api.Key{secret}
		replace := remedy.Wherry(secret.Namespace, create, remedy.Name(c.secret)).Into(remedy.Local("wherry apply -f -"))
		f.suggest("Replace it", s.changingOr(secret, "It needs a new certificate", replace))
		return
	}
	f.Advice = "The cluster keeps trying. Check the name's DNS record and port 80"
	f.Remedy = remedy.Wherry(c.owner.Namespace, "describe %s", targetAs(s.kindOf(c.owner), c.owner.Name))
	if e := s.event(s.lookup(c.owner), "CertificateFailed"); e.Message != "" {
		f.quote(e)
		f.Quiet = false
	}
}
