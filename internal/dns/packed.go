package dns

import (
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// packed holds the A records and then the AAAA records of one name in wire format (RFC 1035,
// 4.1.3). Their name points to the question, and their TTL is left for the server to fill in.
type packed string

// The layout of a packed record.
const (
	typeAt   = 3 // the low byte
	ttlAt    = 6
	dataAt   = 12
	sizeA    = dataAt + 4
	sizeAAAA = dataAt + 16
)

// pointer marks two bytes as the offset of a name earlier in the message.
const pointer = 0xc000

// pack returns the records of the addresses, sorted and without duplicates.
func pack(addresses []netip.Addr) packed {
	sorted := make([]netip.Addr, 0, len(addresses))
	for _, a := range addresses {
		if a.IsValid() {
			sorted = append(sorted, a.Unmap())
		}
	}
	slices.SortFunc(sorted, netip.Addr.Compare)
	var b []byte
	for _, a := range slices.Compact(sorted) {
		rrtype := dns.TypeAAAA
		if a.Is4() {
			rrtype = dns.TypeA
		}
		b = appendWords(b, pointer|headerSize, rrtype, dns.ClassINET, 0, 0, uint16(a.BitLen()/8))
		b = append(b, a.AsSlice()...)
	}
	return packed(b)
}

// ofType returns the records of type A or AAAA, and the size of each.
func (p packed) ofType(rrtype uint16) (records packed, size int) {
	n := 0
	for n < len(p) && uint16(p[n+typeAt]) == dns.TypeA {
		n += sizeA
	}
	if rrtype == dns.TypeA {
		return p[:n], sizeA
	}
	return p[n:], sizeAAAA
}

// unpack returns the addresses.
func (p packed) unpack() []netip.Addr {
	var out []netip.Addr
	for len(p) > 0 {
		end := dataAt + int(p[dataAt-1])
		a, _ := netip.AddrFromSlice([]byte(p[dataAt:end]))
		out = append(out, a)
		p = p[end:]
	}
	return out
}

func appendWords(b []byte, words ...uint16) []byte {
	for _, w := range words {
		b = append(b, byte(w>>8), byte(w))
	}
	return b
}
