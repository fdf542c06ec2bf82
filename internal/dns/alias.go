package dns

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// maxAliased limits the services whose addresses make up the answer for one alias.
const maxAliased = 64

// aliasKey returns the prefix of the keys in Records.aliases for a name such as my_db.default.
func aliasKey(name string) string { return name + "/" }

// aliasKeys returns the service's keys in Records.aliases.
func (s *service) aliasKeys(aliases []string) []string {
	namespace, name, _ := strings.Cut(s.key, "/")
	var keys []string
	for _, alias := range aliases {
		keys = append(keys, aliasKey(strings.ToLower(alias)+"."+namespace)+name)
	}
	return keys
}

// hasAlias reports whether a name below the domain, such as ".my_db.default.svc", is an alias.
func (r *Records) hasAlias(name string) bool {
	if r.aliases.Len() == 0 {
		return false
	}
	name, ok := strings.CutSuffix(name, ".svc")
	return ok && r.aliases.hasPrefix(aliasKey(strings.TrimPrefix(name, ".")))
}

// aliased returns the services that have an alias. labels holds the namespace and the alias, last label first.
func (r *Records) aliased(labels []string) []*service {
	name := slices.Clone(labels)
	slices.Reverse(name)
	var out []*service
	for own := range r.aliases.below(aliasKey(strings.Join(name, "."))) {
		out = append(out, r.service(labels[0], own))
		if len(out) == maxAliased {
			break
		}
	}
	return out
}

// alias answers a name below svc that no service has. rest holds the namespace and the alias, last label first.
//
// A name on the way to an alias does not exist: at an empty answer for example.com, which leads to app.example.com, musl
// would stop going through the search list.
func (z *zone) alias(rest []string) result {
	if len(rest) < 2 || z.r.aliases.Len() == 0 {
		return nxdomain()
	}
	services := z.r.aliased(rest)
	if len(services) == 0 || z.shadows(rest) {
		return nxdomain()
	}
	// A namespace's aliases are only for the clients that search that namespace.
	if !z.searches(rest[0]) {
		return nxdomain()
	}
	var all []netip.Addr
	for _, s := range services {
		all = append(all, z.target(s).addresses.unpack()...)
	}
	if len(all) > 0 {
		return result{answer: z.addresses(z.name, pack(all).unpack())}
	}
	if i := slices.IndexFunc(services, func(s *service) bool { return s.externalName != "" }); i >= 0 {
		return z.external(services[i], nil)
	}
	return nxdomain()
}

// shadows reports whether an alias would hide a service, even one without endpoints: a service of the same namespace, or one
// that the alias names as SERVICE.NAMESPACE or HOST.SERVICE.NAMESPACE, which resolvers try later.
func (z *zone) shadows(rest []string) bool {
	alias := rest[1:]
	switch len(alias) {
	case 1:
		return z.r.service(rest[0], alias[0]) != nil
	case 2:
		return z.visible(alias[0], alias[1]) != nil
	}
	return z.services(alias).rcode != dns.RcodeNameError
}

// target returns the service of the cluster to which the external name of s leads, or else s.
func (z *zone) target(s *service) *service {
	labels, _, _ := cut(dns.Fqdn(s.externalName), z.domain)
	if len(labels) != 3 || labels[0] != "svc" {
		return s
	}
	if t := z.r.service(labels[1], labels[2]); t != nil {
		return t
	}
	return s
}
