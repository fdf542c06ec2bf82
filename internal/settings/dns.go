package settings

import (
	"net/netip"
	"strings"
	"unicode"
)

// DNSForward is a list of DOMAIN=ADDRESS[:PORT], separated by commas or white space.
type DNSForward string

const maxDNSForwards = 64

// Resolvers returns the resolvers of each domain in their order, and reports whether the list is valid.
func (l DNSForward) Resolvers() (map[string][]netip.AddrPort, bool) {
	entries := strings.FieldsFunc(string(l), func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	if len(entries) > maxDNSForwards {
		return nil, false
	}
	byDomain := map[string][]netip.AddrPort{}
	for _, entry := range entries {
		domain, address, _ := strings.Cut(entry, "=")
		domain = strings.TrimSuffix(strings.ToLower(domain), ".")
		resolver, err := netip.ParseAddrPort(address)
		if a, addrErr := netip.ParseAddr(address); addrErr == nil {
			resolver = netip.AddrPortFrom(a, 53)
		} else if err != nil {
			return nil, false
		}
		reachable := resolver.Addr().IsGlobalUnicast() || resolver.Addr().IsLoopback()
		if !isDomain(domain) || !reachable || resolver.Port() == 0 {
			return nil, false
		}
		byDomain[domain] = append(byDomain[domain], resolver)
	}
	return byDomain, true
}
