package routelist

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const secrets = "secrets"

// readCertificates reads the certificates that ingressd has obtained, if the caller may.
func (l *listing) readCertificates() error {
	l.leaves = map[string]*x509.Certificate{}
	if !l.mayList(secrets, routing.Namespace) {
		return nil
	}
	stored, err := store.List[*corev1.Secret](l.snap, secrets, routing.Namespace)
	if err != nil {
		return err
	}
	l.issued = ingresses.Managed(slices.DeleteFunc(stored, func(s *corev1.Secret) bool {
		return s.Labels[routing.CertificateLabel] != "true"
	}))
	return nil
}

// listenerCertificate returns the certificate of a place whose listener the caller may read. See routing.Listener.KeyPairs.
func (l *listing) listenerCertificate(p place) *wherryv1.RouteCertificate {
	endsTLS := p.listener.Protocol == routing.ListenerHTTPS || p.listener.Protocol == routing.ListenerTLS
	if !endsTLS || p.listener.Unavailable != "" {
		return nil
	}
	own := p.listener.KeyPairs
	managed := cmp.Or(p.host.Managed, p.listener.Managed)
	covers := func(key string) bool {
		pair := l.compiled.Config.KeyPairs[key]
		return pair != nil && pair.Covers(cmp.Or(p.name, "*"))
	}
	keyPair := ""
	if i := slices.IndexFunc(own, covers); i >= 0 {
		keyPair = own[i]
	} else if managed == "" && len(own) > 0 {
		keyPair = own[0]
	}
	return l.certificate(keyPair, managed, true)
}

// certificate describes a key of Config.KeyPairs or, if that is empty, the managed certificate for a name. named means that
// the caller may read an object that names the key pair.
func (l *listing) certificate(keyPair, managed string, named bool) *wherryv1.RouteCertificate {
	switch {
	case keyPair != "":
		return l.secretCertificate(keyPair, named)
	case managed == "":
		return &wherryv1.RouteCertificate{Source: wherryv1.CertificateSource_CERTIFICATE_SOURCE_SELF_SIGNED}
	case ingresses.FromCA(l.compiled.Config.Options, managed):
		return &wherryv1.RouteCertificate{Source: wherryv1.CertificateSource_CERTIFICATE_SOURCE_INGRESS_CA}
	}
	return &wherryv1.RouteCertificate{
		Source:     wherryv1.CertificateSource_CERTIFICATE_SOURCE_ACME,
		ExpireTime: expiryOf(l.issued[managed]),
		Pending:    l.issued != nil && l.issued[managed] == nil,
	}
}

func (l *listing) secretCertificate(keyPair string, named bool) *wherryv1.RouteCertificate {
	out := &wherryv1.RouteCertificate{Source: wherryv1.CertificateSource_CERTIFICATE_SOURCE_SECRET}
	namespace, name, _ := strings.Cut(keyPair, "/")
	readable := l.mayRead(api.Key{Resource: secrets, Namespace: namespace, Name: name})
	if readable || named {
		out.Secret = subject("Secret", namespace, name)
	}
	if pair := l.compiled.Config.KeyPairs[keyPair]; readable && pair != nil {
		if l.leaves[keyPair] == nil {
			l.leaves[keyPair] = ingresses.Leaf([]byte(pair.Certificate))
		}
		out.ExpireTime = expiryOf(l.leaves[keyPair])
	}
	return out
}

func expiryOf(cert *x509.Certificate) *timestamppb.Timestamp {
	if cert == nil {
		return nil
	}
	return prototime.Stamp(cert.NotAfter)
}
