package routing

import (
	"iter"
	"slices"
	"strings"
)

// WildcardOf returns the wildcard that covers a name, or "" if the name has one label or is a wildcard itself.
func WildcardOf(name string) string {
	label, parent, found := strings.Cut(name, ".")
	if !found || label == "" || label == "*" {
		return ""
	}
	return "*." + parent
}

// IsReserved reports whether devices look a name up to configure their own network: WPAD tells them a web proxy, and
// ISATAP a router. No wildcard covers such a name, and only an administrator can give it to a namespace.
func IsReserved(name string) bool {
	label, _, _ := strings.Cut(name, ".")
	return label == "wpad" || label == "isatap"
}

// CertificateHost returns the host whose certificate is served for a name in lower case. It returns nil if no host
// applies. prefix is a Port.ClassPrefix, or empty.
func (c Config) CertificateHost(prefix, name string) *Host {
	if h := c.Hosts[prefix+name]; h != nil {
		return h
	}
	if h := c.Hosts[prefix+WildcardOf(name)]; h != nil {
		return h
	}
	return c.Hosts[prefix+AnyHost]
}

// Covers reports whether the certificate is valid for a name in lower case, which may be a wildcard.
func (p *KeyPair) Covers(name string) bool {
	has := func(name string) bool {
		_, found := slices.BinarySearch(p.Names, name)
		return found
	}
	return has(name) || has(WildcardOf(name))
}

// MaxName is the length of the longest DNS name.
const MaxName = 253

// Covering yields the host names of listeners that cover a name or a wildcard, from the name itself to AnyHost.
func Covering(name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if name != AnyHost && !yield(name) {
			return
		}
		for i := max(0, len(name)-MaxName); i < len(name); i++ {
			if name[i] == '.' && name[:i] != "*" && !yield("*"+name[i:]) {
				return
			}
		}
		yield(AnyHost)
	}
}

// NameFilter allows or refuses names. Its keys are like the host names of listeners.
type NameFilter map[string]bool

// Allows reports whether the most specific entry for a name in lower case allows it. A name without an entry is allowed.
func (f NameFilter) Allows(name string) bool {
	if len(f) == 0 {
		return true
	}
	for key := range Covering(name) {
		if allowed, exists := f[key]; exists {
			return allowed
		}
	}
	return true
}
