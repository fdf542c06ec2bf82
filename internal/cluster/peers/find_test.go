package peers

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/internal/cluster"
)

// TestResolve looks up names of which one is unknown and one never gets an
// answer: the others must be found.
func TestResolve(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	answered := make(chan bool, 3)
	lookup := func(ctx context.Context, _, host string) ([]netip.Addr, error) {
		switch host {
		case "c2", "10.0.0.9":
			defer func() { answered <- true }()
			return map[string][]netip.Addr{
				"c2":       {netip.MustParseAddr("::ffff:10.0.5.2"), netip.MustParseAddr("fd00::2")},
				"10.0.0.9": {netip.MustParseAddr("10.0.0.9")},
			}[host], nil
		case "silent":
			<-ctx.Done()
			return nil, ctx.Err()
		}
		defer func() { answered <- true }()
		return nil, fmt.Errorf("%s is unknown", host)
	}
	go func() { // the time for all lookups ends when the others have been answered
		for range 3 {
			<-answered
		}
		cancel()
	}()
	got := resolve(ctx, lookup, []string{"silent:7443", "unknown:7443", "c2:7443", "10.0.0.9:7000", "no port"})
	if want := []string{"10.0.5.2:7443", "[fd00::2]:7443", "10.0.0.9:7000"}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

// TestFind checks which names of a member are looked up. They are addresses
// here, so no resolver is asked.
func TestFind(t *testing.T) {
	id, err := cluster.NewMemberID("10.0.5.2")
	if err != nil {
		t.Fatal(err)
	}
	f := Finder{SharedNames: []string{"10.0.5.100"}, Joined: []string{"10.0.5.1:7000"}}
	got := f.Find(t.Context(), id, "10.0.0.2:7443")
	if want := []string{"10.0.5.2:7443", "10.0.5.100:7443", "10.0.5.1:7000"}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}
