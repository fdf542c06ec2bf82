package ingresses

import (
	"slices"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// The ranks of certificates. The highest is served and, of equal ranks, the first.
const (
	borrowedRank = 1
	managedRank  = 2
	secretRank   = 3
	ownerRank    = 2 // added for the host's owner
)

// certificateFault is a certificate that an Ingress asks for and does not get. It becomes a Problem when all Ingresses
// have been read, since only then is it known what the host gets instead.
type certificateFault struct {
	in            *ingress
	host          *host
	fault, remedy string
	// optional means that the Ingress is satisfied by any other certificate.
	optional bool
	// unless, if set, is a certificate that satisfies the Ingress.
	unless *routing.KeyPair
}

// FromCA reports whether the managed certificate for a name comes from the ingress CA, and not from the ACME server.
func FromCA(o routing.Options, name string) bool {
	return slices.ContainsFunc(o.CADomains, func(domain string) bool { return inDomain(name, domain) })
}

// certificateSet chooses the certificates of hosts and listeners, and collects their key pairs.
type certificateSet struct {
	settings settings.Ingress
	options  routing.Options
	secrets  secretReader
	owners   *hostOwners
	budget   *budget
	problems *problemLog

	byKey  map[string]*routing.KeyPair // becomes Config.KeyPairs
	faults []certificateFault
}

// maxFaults limits the certificateFaults of an Ingress, which can name 24 Secrets for each host. It exceeds maxProblems, because
// a fault may turn out to be harmless.
const maxFaults = 500

// offerAll offers the certificates of an Ingress to the hosts that it may serve.
func (s *certificateSet) offerAll(in *ingress) {
	if len(in.secrets) == 0 {
		return
	}
	secure := func(name string) {
		if h := s.owners.hosts[name]; s.owners.grant(name, in.Namespace, nil) >= mayCertify && !slices.Contains(h.secured, in.Namespace) {
			h.secured = append(h.secured, in.Namespace)
		}
	}
	limit := len(s.faults) + maxFaults
	for _, name := range in.hosts {
		h := s.owners.hosts[name]
		if s.owners.grant(name, in.Namespace, nil) < mayCertify {
			continue
		}
		var names []string // in spec.tls, the most specific first
		for _, n := range [...]string{name, routing.WildcardOf(name), routing.AnyHost} {
			if in.secrets[n] != nil && !slices.Contains(names, n) {
				names = append(names, n)
			}
		}
		if len(names) > 0 {
			secure(name)
			faults := s.offer(in, h, names)
			s.faults = append(s.faults, faults[:min(len(faults), limit-len(s.faults))]...)
		}
	}
	for _, name := range in.viaTLS {
		secure(name)
	}
}

// offer offers a host the first valid Secret for names or, failing that, a managed certificate.
func (s *certificateSet) offer(in *ingress, h *host, names []string) (faults []certificateFault) {
	rank := 0
	if h.owner == in.Namespace {
		rank = ownerRank
	}
	byDefault := in.managedByDefault && s.settings.Certificates
	wantsManaged := in.managed || byDefault
	managed := wantsManaged && names[0] != routing.AnyHost           // a managed certificate needs a name in spec.tls
	mayServeHost := h.name == routing.AnyHost || in.lendsTo(h.owner) // AnyHost has no owner
	for _, name := range names {
		for _, secret := range in.secrets[name] {
			if secret == "" {
				continue
			}
			p := s.secrets.keyPair(in.Namespace, secret, h.name)
			switch {
			case p.fault == "" && mayServeHost:
				return s.offerKeyPair(in, h, p, rank+secretRank)
			case p.fault == "": // the owner's routes would be served under the guest's certificate
				faults = append(faults, certificateFault{in: in, host: h, optional: true,
					fault:  "the host belongs to the namespace " + h.owner + ", which may not use the Secret " + secret,
					remedy: "annotate this Ingress with " + shareHosts + ": " + h.owner})
			case p.fault != missing || !managed:
				faults = append(faults, certificateFault{in: in, host: h, fault: "the Secret " + secret + " " + p.fault,
					remedy: "store a certificate for the host and its key in the Secret"})
			}
		}
	}
	switch name := names[0]; {
	case !managed && len(faults) == 0:
		return []certificateFault{{in: in, host: h, fault: "secretName is empty" + s.defaultFault(h), optional: true,
			remedy: "name a Secret, or list the host in spec.tls and set " + wherry + `certificates: "true"`}}
	case !managed:
	case !s.issuable(name):
		return append(faults, certificateFault{in: in, host: h, fault: "ACME issues " + name + " only through a DNS provider",
			remedy: "list the hosts without a wildcard, or create the Secret " + routing.Namespace + "/" + routing.DNSProviderSecret})
	case rank+managedRank > h.certificate:
		h.certificate = rank + managedRank
		h.KeyPair = ""
		h.Managed = name
		h.offeredBy = in
		h.CertificateSource = in.route.Source
	}
	return faults
}

func (s *certificateSet) offerKeyPair(in *ingress, h *host, p keyPair, rank int) []certificateFault {
	if rank > h.certificate {
		if s.byKey[p.key] == nil && !s.budget.reserve(in.Namespace, backendSize+p.size) {
			return []certificateFault{{in: in, host: h, fault: tooLarge, remedy: "remove some"}}
		}
		s.byKey[p.key] = p.KeyPair
		h.certificate = rank
		h.KeyPair = p.key
		h.Managed = ""
		h.offeredBy = in
		h.CertificateSource = in.route.Source
		if rank == ownerRank+secretRank {
			return nil // nothing can replace it
		}
	}
	return []certificateFault{{in: in, host: h, fault: "another Ingress has another certificate", remedy: "use one certificate in both",
		unless: p.KeyPair}}
}

// report turns the faults into Problems, and removes the keys that no host uses.
func (s *certificateSet) report() {
	for _, f := range s.faults {
		instead := "a self-signed certificate"
		switch h := f.host; {
		case f.optional && h.certificate > 0:
			continue
		case h.KeyPair != "" && f.unless != nil && s.byKey[h.KeyPair].Certificate == f.unless.Certificate:
			continue
		case h.KeyPair != "":
			instead = "the certificate of the Secret " + h.KeyPair
		case h.Managed != "":
			instead = "a managed certificate"
		}
		s.problems.add(f.in, reasonCertificate, "spec.tls: %s, so %s is served with %s; %s", f.fault, describe(f.host.name), instead,
			f.remedy)
	}
	used := make(map[string]*routing.KeyPair, len(s.byKey))
	for _, h := range s.owners.hosts {
		if h.KeyPair != "" {
			used[h.KeyPair] = s.byKey[h.KeyPair]
		}
	}
	s.byKey = used
}

// issuable reports whether a managed certificate can be obtained for a name or a wildcard.
func (s *certificateSet) issuable(name string) bool {
	return !isWildcard(name) || FromCA(s.options, name) || s.options.ACME.DNS != nil
}
