// Package announce assigns each service address on the local network to one node at a time, the holder, with the
// protocol of package vip. The control plane is not involved.
//
// The holder adds the address to a link, so the kernel answers probes even while noded restarts. If noded stays down,
// the service rules go stale, so the address expires after its lifetime. The service rules translate connections to the
// service's ports. All other connections are refused, so no program of the host is reachable at the address.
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
	// reopen is the delay before the ARP socket is reopened after an error.
	reopen = time.Second
	// lifetime is how long an address outlives noded. Each announcement renews the lifetime.
	lifetime = 2 * time.Minute
)

// Config lists the addresses that the node may hold.
type Config struct {
	// Node lists the node's own addresses. A service address is announced on the link that has the node's
	// address of the same IP family, and is ignored if the node has no address of that family. If that link is a tunnel, the
	// address is announced on the Ethernet link of its own network.
	Node      []netip.Addr
	Addresses []Address
}

// Address is a service address, which one of several candidate nodes holds.
type Address struct {
	IP netip.Addr
	// Rank is this node's position, from 0, in a per-address order of the cluster's nodes. The candidate
	// with the lowest rank acquires a free address first.
	Rank int
	// A Standby node does not acquire the address. If it already holds the address and Others is not empty, it forwards
	// all new connections to Others, so that existing connections survive. Otherwise it releases the address.
	Standby bool
	// Shared enables the rules that spread connections over nodes. It is set if Others is, or may have been, non-empty.
	Shared bool
	// Others lists the addresses of the other nodes that serve IP. The holder forwards a part of the
	// connections to each node, unchanged, and that node answers the clients directly.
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

// Close closes the netlink connections. Held addresses stay on their links.
func (a *Announcer) Close() error { return errors.Join(a.rules.Close(), a.links.Close()) }

// Apply sets the addresses that the node may hold. It immediately releases the addresses that are not in
// cfg, and restores addresses and rules that another program has removed.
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
			if c.Held {
				out = append(out, ip)
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// Run acquires, announces and releases addresses until ctx ends. Held addresses stay on their links when Run returns.
func (a *Announcer) Run(ctx context.Context) {
	var group sync.WaitGroup
	for _, s := range a.speakers {
		group.Go(func() { s.run(ctx) })
	}
	group.Wait()
}
