package peers

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/cluster"
)

// Finder finds a member whose address has changed.
type Finder struct {
	// SharedNames are the DNS names that all members share.
	SharedNames []string
	// Joined holds the addresses that were given to `controld join`.
	Joined []string
}

// Find returns other addresses to try if a member does not respond at its listed address. It resolves the
// member's name, SharedNames and Joined.
func (f Finder) Find(ctx context.Context, id, listed string) []string {
	_, port, err := net.SplitHostPort(listed)
	if err != nil {
		return nil
	}
	names := []string{net.JoinHostPort(cluster.MemberName(id), port)}
	for _, n := range f.SharedNames {
		names = append(names, net.JoinHostPort(n, port))
	}
	return resolve(ctx, net.DefaultResolver.LookupNetIP, append(names, f.Joined...))
}

// lookupFunc is net.Resolver.LookupNetIP.
type lookupFunc func(ctx context.Context, network, host string) ([]netip.Addr, error)

// resolve looks up a list of HOST:PORT concurrently, so that one name that
// cannot be resolved does not delay the others.
func resolve(ctx context.Context, lookup lookupFunc, names []string) []string {
	found := make([][]string, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			host, port, err := net.SplitHostPort(name)
			if err != nil {
				return
			}
			addrs, _ := lookup(ctx, "ip", host) // an unknown name has no addresses
			for _, a := range addrs {
				found[i] = append(found[i], net.JoinHostPort(a.Unmap().String(), port))
			}
		})
	}
	wg.Wait()
	return slices.Concat(found...)
}
