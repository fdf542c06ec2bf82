// Package announce assigns each service address on the local network to one node at a time. The nodes that may
// hold an address ask its holder for it by ARP or NDP, several times a second, and one of them takes it over when there
// is no answer. This needs no control plane.
//
// A held address is on a link, so the kernel answers requests for it, also while noded restarts. If noded stays
// away, the kernel removes the address after its lifetime, since the service rules are no longer updated. These
// rules translate connections to the service's ports; all others are refused, so no program of the host can be
// reached at the address.
package announce

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

const (
	tableName = "wherry-addresses"
	// reopen is the pause after an error of the link.
	reopen = time.Second
	// lifetime is how long an address outlives noded. Each announcement extends it.
	lifetime = 2 * time.Minute
)

// Config has the addresses that the node may hold.
type Config struct {
	// Node has the node's own addresses. Each of the others is announced on the link that has the one of its
	// family, if there is one.
	Node      []netip.Addr
	Addresses []Address
}

// Address is an address that one of several nodes holds.
type Address struct {
	IP netip.Addr
	// Rank is the place of this node among the cluster's nodes, from 0, in an order that differs between
	// addresses. Of the nodes that may hold an address, the first one takes it.
	Rank int
	// Standby means that this node may not take the address now. If it holds it and there are Others, it keeps it
	// and passes all new connections on, so that existing ones continue.
	Standby bool
	// Shared means that the address has Others, or may have had some.
	Shared bool
	// Others are addresses of further nodes. The holder passes each of them a share of the connections,
	// unchanged, and they answer the clients directly.
	Others []netip.Addr
}

// Announcer holds and announces the addresses of one node. It is safe for concurrent use.
type Announcer struct {
	links    *link.Handle
	rules    *nft.Conn
	speakers []*speaker // IPv4, IPv6
}

// Open returns an Announcer for the network namespace at path netNS; "" is the caller's own. Addresses that an
// earlier process held stay until the first Apply.
func Open(netNS string, log *slog.Logger) (*Announcer, error) {
	links, err := link.Open(netNS)
	if err != nil {
		return nil, err
	}
	rules, err := nft.Open(netNS)
	if err != nil {
		return nil, errors.Join(err, links.Close())
	}
	a := &Announcer{links: links, rules: rules}
	for _, t := range nft.Own(tableName) {
		a.speakers = append(a.speakers, &speaker{links: links, rules: rules, log: log, table: t, changed: make(chan struct{}, 1)})
	}
	return a, nil
}

// Close leaves the addresses as they are.
func (a *Announcer) Close() error { return errors.Join(a.rules.Close(), a.links.Close()) }

// Apply replaces the addresses that the node may hold. It gives up the others at once, and restores what
// another program has removed.
func (a *Announcer) Apply(ctx context.Context, cfg Config) (err error) {
	for _, s := range a.speakers {
		err = errors.Join(err, s.apply(ctx, cfg))
	}
	return err
}

// Held returns the addresses that the node holds, sorted.
func (a *Announcer) Held() (out []netip.Addr) {
	for _, s := range a.speakers {
		s.mu.Lock()
		for ip, c := range s.claims {
			if c.held {
				out = append(out, ip)
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// Run takes, announces and gives up addresses until ctx ends. It leaves those that it holds.
func (a *Announcer) Run(ctx context.Context) {
	var group sync.WaitGroup
	for _, s := range a.speakers {
		group.Go(func() { s.run(ctx) })
	}
	group.Wait()
}
