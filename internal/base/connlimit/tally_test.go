package connlimit

import (
	"net/netip"
	"testing"
)

func TestTallyOrdersByNetworkAndThenByAddress(t *testing.T) {
	lightestFirst := []struct {
		client string
		load   int
	}{
		{"192.0.2.1", 2},
		{"192.0.2.2", 5},
		{"2001:db8::1", 1},
		{"2001:db8::2", 2},
		{"2001:db8::3", 3},
		{"2001:db8:0:1::1", 7},
	}
	var tally Tally
	for _, c := range lightestFirst {
		tally.Add(netip.MustParseAddr(c.client), c.load)
	}
	var last Load
	for _, c := range lightestFirst {
		load := tally.Of(netip.MustParseAddr(c.client))
		if load.Compare(last) <= 0 {
			t.Errorf("%s has the load %+v, want more than %+v", c.client, load, last)
		}
		last = load
	}
	for _, c := range lightestFirst {
		tally.Add(netip.MustParseAddr(c.client), -c.load)
	}
	if len(tally.networks)+len(tally.addresses) > 0 {
		t.Errorf("clients without a load remain: %+v", tally)
	}
}
