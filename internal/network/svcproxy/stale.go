package svcproxy

import (
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// route is the translation of a connection: a frontend and the endpoint behind it.
type route struct {
	frontend
	endpoint netip.AddrPort
}

// stale lists the outdated translations that the kernel still remembers. A UDP flow never ends, so
// the kernel keeps sending it to a removed endpoint, or keeps bypassing a new service. Session
// affinity likewise keeps a client on a removed endpoint.
type stale struct {
	gone    map[route]bool    // UDP
	opened  map[frontend]bool // UDP, now served
	guarded map[frontend]bool // UDP, now served and in setPublishedUDP
	sticky  map[route]bool    // session affinity
	// all is set after a restart, when the previous rules are not known.
	all bool
}

func newStale() stale {
	return stale{gone: map[route]bool{}, opened: map[frontend]bool{}, guarded: map[frontend]bool{}, sticky: map[route]bool{}}
}

func (s *stale) compare(old, now []target) {
	if len(old) == 0 && len(now) == 0 {
		return
	}
	present := make(map[frontend]target, len(now))
	for _, t := range now {
		present[t.frontend] = t
	}
	served := make(map[frontend]bool, len(old))
	guarded := make(map[frontend]bool, len(old))
	for _, t := range old {
		served[t.frontend] = len(t.reachable()) > 0
		guarded[t.frontend] = served[t.frontend] && !t.unguarded
		if t.proto != UDP && t.sticky == 0 {
			continue
		}
		next := present[t.frontend]
		s.removed(t, t.endpoints, next.endpoints)
		s.removed(t, t.fromInside, next.reachable())
		if t.sticky > 0 && next.sticky == 0 { // later removals are not recorded, and the affinity may be enabled again
			for _, ep := range slices.Concat(t.endpoints, t.fromInside) {
				s.sticky[route{t.frontend, ep}] = true
			}
		}
	}
	for _, t := range now {
		if t.proto != UDP || len(t.reachable()) == 0 {
			continue
		}
		if !served[t.frontend] {
			s.opened[t.frontend] = true
		}
		if !t.unguarded && !guarded[t.frontend] {
			s.guarded[t.frontend] = true
		}
	}
}

// removed records the endpoints that are in before but not in after.
func (s *stale) removed(t target, before, after []netip.AddrPort) {
	still := make(map[netip.AddrPort]bool, len(after))
	for _, ep := range after {
		still[ep] = true
	}
	for _, ep := range before {
		if !still[ep] && t.proto == UDP {
			s.gone[route{t.frontend, ep}] = true
		}
		if !still[ep] && t.sticky > 0 {
			s.sticky[route{t.frontend, ep}] = true
		}
	}
}

// merge adds the entries that an earlier Apply could not clear.
func (s *stale) merge(o stale) {
	s.all = s.all || o.all
	for k := range o.gone {
		s.gone[k] = true
	}
	for k := range o.opened {
		s.opened[k] = true
	}
	for k := range o.guarded {
		s.guarded[k] = true
	}
	for k := range o.sticky {
		s.sticky[k] = true
	}
}

// drops reports whether a tracked connection uses an outdated translation.
func (s *stale) drops(c link.Connection) bool {
	if c.Protocol != uint8(UDP) {
		return false
	}
	if source, masqueraded := masqueradedAs(c); masqueraded && s.guarded[source] {
		return true
	}
	at := frontend{addr: c.Destination.Addr(), proto: UDP, port: c.Destination.Port()}
	if c.Server == c.Destination {
		return s.opened[at]
	}
	return s.gone[route{at, c.Server}]
}

// masqueradedAs returns the source that masquerading has given to a UDP connection.
// If that source is a frontend, the connection gets the packets of the frontend's client; see dropPublishedSource.
func masqueradedAs(c link.Connection) (source frontend, ok bool) {
	return frontend{addr: c.Client.Addr(), proto: UDP, port: c.Client.Port()}, c.Client != c.Source
}

// misdirected returns a function that reports whether a tracked connection has a translation that
// the current rules would not choose. It does not need the previous rules.
func (s *state) misdirected() func(link.Connection) bool {
	ways := make(map[frontend][]netip.AddrPort)
	guarded := make(map[frontend]bool)
	for _, o := range s.objects() {
		if !slices.ContainsFunc(o.Ports, func(p Port) bool { return p.Protocol == UDP }) {
			continue
		}
		for _, t := range s.targets(o, func(string) {}) {
			if t.proto == UDP && s.owners[t.frontend] == o.id() {
				ways[t.frontend] = t.reachable()
				guarded[t.frontend] = !t.unguarded
			}
		}
	}
	return func(c link.Connection) bool {
		if c.Protocol != uint8(UDP) || slices.Contains(s.Untranslated, c.Destination.Addr()) {
			return false
		}
		if source, masqueraded := masqueradedAs(c); masqueraded && guarded[source] {
			return true
		}
		f := frontend{addr: c.Destination.Addr(), proto: UDP, port: c.Destination.Port()}
		way, ok := ways[f]
		if !ok { // the destination is no frontend now; leave the connections that never had to do with services
			translatedToPod := c.Server != c.Destination && within(s.PodCIDRs, c.Server.Addr())
			return translatedToPod || within(s.ServiceCIDRs, f.addr)
		}
		return !slices.Contains(way, c.Server)
	}
}

// forgets reports whether an element of the affinity map leads to an endpoint that was removed.
func (s *stale) forgets(e nft.Element) bool {
	size := len(e.Value) - 4 // of an address
	if size < 4 || len(e.Key) != 2*size+8 {
		return false
	}
	return s.sticky[route{frontendFrom(e.Key[size:]), endpointFrom(e.Value)}]
}

func addrFrom(d nft.Data) netip.Addr {
	a, _ := netip.AddrFromSlice([]byte(d)) // an invalid one matches nothing
	return a
}

func portFrom(d nft.Data) uint16 { return uint16(d[0])<<8 | uint16(d[1]) }
