package alloc

import (
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// Ranges holds one address range per family, the primary family first. As text, the ranges are
// separated by a comma.
type Ranges []netip.Prefix

// ParseRanges parses the text form of Ranges.
func ParseRanges(text string) (Ranges, error) {
	var r Ranges
	for part := range strings.SplitSeq(text, ",") {
		p, err := netip.ParsePrefix(strings.TrimSpace(part))
		if err != nil || p != p.Masked() || p.Addr().Is4In6() {
			return nil,
				errors.New("must be a CIDR such as 10.96.0.0/16 or fd00:10:96::/112, with no host bits set, or two separated by a comma")
		}
		if f := api.FamilyOf(p.Addr()); slices.Contains(r.Families(), f) {
			return nil, fmt.Errorf("must have at most one %s range", f)
		}
		r = append(r, p)
	}
	return r, nil
}

// Families returns the family of each range.
func (r Ranges) Families() []corev1.IPFamily {
	var out []corev1.IPFamily
	for _, p := range r {
		out = append(out, api.FamilyOf(p.Addr()))
	}
	return out
}

// Strings returns each range in CIDR notation.
func (r Ranges) Strings() []string {
	var out []string
	for _, p := range r {
		out = append(out, p.String())
	}
	return out
}

// String returns the text that ParseRanges reads.
func (r Ranges) String() string { return strings.Join(r.Strings(), ",") }

// MarshalText implements encoding.TextMarshaler.
func (r Ranges) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Ranges) UnmarshalText(text []byte) (err error) {
	*r = nil
	if len(text) > 0 {
		*r, err = ParseRanges(string(text))
	}
	return err
}

// Nth returns the n-th address of the primary range, or the zero Addr if there is no range.
func (r Ranges) Nth(n uint64) netip.Addr {
	if len(r) == 0 {
		return netip.Addr{}
	}
	return nth(r[0], r[0].Addr().BitLen(), n)
}

// count returns the number of subnets of p with the given prefix length, capped at 2^32.
func count(p netip.Prefix, bits int) uint64 { return 1 << min(bits-p.Bits(), 32) }

// nth returns the first address of the n-th subnet of p with the given prefix length.
func nth(p netip.Prefix, bits int, n uint64) netip.Addr {
	b := p.Masked().Addr().AsSlice()
	var base, offset big.Int
	offset.Lsh(offset.SetUint64(n), uint(len(b)*8-bits))
	a, _ := netip.AddrFromSlice(base.Or(base.SetBytes(b), &offset).FillBytes(b))
	return a
}
