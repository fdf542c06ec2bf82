package settings

import (
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"strings"
)

// Addresses is a list of IP addresses, as users write it: single addresses, ranges such
// as 192.168.1.240-192.168.1.250 and networks such as fd00:1::100/120, separated by
// commas.
type Addresses string

// maxAddresses limits how many addresses a list has.
const maxAddresses = 4096

// addressRange has all addresses from first to last.
type addressRange struct{ first, last netip.Addr }

func parseAddresses(text string) (Addresses, error) {
	left := maxAddresses
	for part := range strings.SplitSeq(text, ",") {
		r, err := parseRange(strings.TrimSpace(part))
		if err != nil {
			return "", err
		}
		for a := r.first; a.Compare(r.last) <= 0 && a.IsValid(); a = a.Next() {
			left--
			if left < 0 {
				return "", fmt.Errorf("more than %d addresses", maxAddresses)
			}
		}
	}
	return Addresses(text), nil
}

func parseRange(text string) (r addressRange, err error) {
	if first, last, ok := strings.Cut(text, "-"); ok {
		var err2 error
		r.first, err = netip.ParseAddr(strings.TrimSpace(first))
		r.last, err2 = netip.ParseAddr(strings.TrimSpace(last))
		err = errors.Join(err, err2)
	} else if strings.Contains(text, "/") {
		var p netip.Prefix
		if p, err = netip.ParsePrefix(text); err == nil {
			r.first = p.Masked().Addr()
			b := r.first.AsSlice()
			for i := p.Bits(); i < len(b)*8; i++ {
				b[i/8] |= 0x80 >> (i % 8)
			}
			r.last, _ = netip.AddrFromSlice(b)
		}
	} else {
		r.first, err = netip.ParseAddr(text)
		r.last = r.first
	}
	if err != nil {
		return r, err
	}
	sameFamily := r.first.Is4() == r.last.Is4() && !r.first.Is4In6()
	hasZone := strings.Contains(text, "%")
	if !sameFamily || hasZone || r.last.Less(r.first) {
		return r, fmt.Errorf("%s is not a range of IP addresses", text)
	}
	return r, nil
}

// ranges returns the parts of a valid list.
func (l Addresses) ranges() iter.Seq[addressRange] {
	return func(yield func(addressRange) bool) {
		if l == "" {
			return
		}
		for part := range strings.SplitSeq(string(l), ",") {
			if r, err := parseRange(strings.TrimSpace(part)); err != nil || !yield(r) {
				return
			}
		}
	}
}

// All returns the addresses in the order of the list, without IPv4 addresses that end in 0 or 255 and the first
// address of an IPv6 /64.
func (l Addresses) All() iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		for r := range l.ranges() {
			for a := r.first; a.IsValid() && a.Compare(r.last) <= 0; a = a.Next() {
				if !special(a) && !yield(a) {
					return
				}
			}
		}
	}
}

// special reports whether some devices treat an address as a network, broadcast or subnet-router anycast
// address.
func special(a netip.Addr) bool {
	if a.Is6() {
		return netip.PrefixFrom(a, 64).Masked().Addr() == a
	}
	end := a.As4()[3]
	return end == 0 || end == 255
}

// Contains reports whether the list has an address.
func (l Addresses) Contains(a netip.Addr) bool {
	for r := range l.ranges() {
		if r.first.Compare(a) <= 0 && a.Compare(r.last) <= 0 {
			return true
		}
	}
	return false
}
