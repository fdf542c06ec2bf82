package daemon

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestStayAt checks that the daemon ends if the machine's address has changed
// permanently, but not if the machine temporarily has no address or gets an additional
// one.
func TestStayAt(t *testing.T) {
	own, next := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.7")
	for _, tt := range []struct {
		name  string
		looks string // the addresses at each check: o old, n new, b both, - none
		ends  bool
	}{
		{"nothing changes", "oooo", false},
		{"a new lease", "oonnn", true},
		{"a lease being renewed", "oo--oo", false},
		{"one more address", "oobbb", false},
		{"a moment under another", "onono", false},
		{"a cable that is out, then a new lease", "o---nn", true},
	} {
		faketime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), addressEvery*time.Duration(len(tt.looks))+time.Second)
			defer cancel()
			looks := tt.looks
			all := func() ([]net.Addr, error) {
				var out []net.Addr
				for _, a := range map[byte][]netip.Addr{'o': {own}, 'n': {next}, 'b': {own, next}}[looks[0]] {
					out = append(out, &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(24, 32)})
				}
				return out, nil
			}
			now := func() (netip.Addr, error) {
				if looks[0] == 'n' {
					return next, nil
				}
				return netip.Addr{}, errors.New("no address")
			}
			err := stayAt(ctx, own, now, func() ([]net.Addr, error) {
				looks = looks[1:] // the first letter describes the start
				if looks == "" {
					looks = "o"
				}
				return all()
			})
			if ended := err != nil; ended != tt.ends || ended && !strings.Contains(err.Error(), "from 192.0.2.1 to 192.0.2.7") {
				t.Errorf("%s: it ends with %v, want an error: %v", tt.name, err, tt.ends)
			}
		})
	}
}
