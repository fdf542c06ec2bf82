package network

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// ruleset is the part of nftables that Network uses. nft.Conn implements it.
type ruleset interface {
	Commit(ctx context.Context, changes nft.Changes) error // all or nothing
	Intact(ctx context.Context, family nft.Family, table string) (bool, error)
	Watch(ctx context.Context, changed func(), tables ...nft.TableID) error
	Insert(ctx context.Context, at nft.ForeignChain, comment string, r nft.Rule) (exists bool, err error)
	DeleteInserted(ctx context.Context, at nft.ForeignChain, comment string) error
	Filters(ctx context.Context) ([]nft.Filter, error)
	Drops(ctx context.Context, f nft.Filter, mark uint32) (bool, error)
	Close() error
}

// Network is the pod network of one node. It is safe for concurrent use, and Attach and Detach of
// different pods run in parallel. The caller must serialize the calls for one pod.
type Network struct {
	opts    Options
	links   *link.Handle
	sysctls sysctls
	rules   ruleset
	scans   scans

	mu    sync.Mutex // guards the fields below; held during a netlink call only by routePod
	now   settings   // the settings for new pods
	addrs pools
	pods  map[string]Pod  // attached
	busy  map[string]bool // links that an Attach is creating or a Detach is removing

	applying sync.Mutex // one Apply or Remove at a time; guards the fields below
	tables   []*nft.Owned
}

// Open returns a Network that knows the pods which an earlier process attached, so that their
// addresses stay reserved. It changes nothing on the node.
func Open(ctx context.Context, opts Options) (*Network, error) {
	links, err := link.Open(opts.NetNS)
	if err != nil {
		return nil, fmt.Errorf("open pod network: %w", err)
	}
	rules, err := nft.Open(opts.NetNS)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open pod network: %w", err), links.Close())
	}
	n := &Network{opts: opts, links: links, sysctls: sysctls{links}, rules: rules, tables: nft.Own(tableName),
		pods: make(map[string]Pod), busy: make(map[string]bool)}
	if err := n.adopt(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("open pod network: %w", err), n.Close())
	}
	return n, nil
}

// Close closes the netlink connections. Pods, routes and rules stay for the next Open.
func (n *Network) Close() error {
	return errors.Join(n.rules.Close(), n.links.Close())
}

// Watch runs until ctx ends and calls changed when another program has changed the network's rules, its
// routes or the rules of a firewall, so that the caller can repair them with Apply.
func (n *Network) Watch(ctx context.Context, changed func()) error {
	tables := append(nft.BothFamilies(tableName), nft.ForeignTables())
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return n.rules.Watch(ctx, changed, tables...) })
	group.Go(func() error {
		return n.links.Routes.Watch(ctx, func(r link.Route, added bool) {
			if needsRepair(r, added) {
				changed()
			}
		})
	})
	group.Go(func() error { return n.links.WatchRouting(ctx, changed) })
	return group.Wait()
}

// needsRepair reports whether a change of a route shows that routes to pod or service ranges may be missing: such a
// route was deleted, or a link has got its address again, as after a network manager has reconnected it.
func needsRepair(r link.Route, added bool) bool {
	if r.Destination.IsSingleIP() || r.Destination.Addr().IsLinkLocalUnicast() { // these change with every pod
		return false
	}
	if added {
		return r.Protocol == unix.RTPROT_KERNEL // the kernel adds such a route with a link's address
	}
	return r.Protocol == protocol
}

// adopt registers the pods that are already attached.
func (n *Network) adopt(ctx context.Context) error {
	pods, err := n.List(ctx)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range pods {
		if len(p.Addresses) == 0 {
			continue // incomplete: Attach recreates it
		}
		for _, a := range p.Addresses {
			if _, err := n.addrs.of(a).take(p.ID, a, applicant{}); err != nil {
				return err
			}
		}
		n.pods[p.ID] = p
	}
	return nil
}

// Remove removes Wherry's whole network from the node, including the pods' links.
func (n *Network) Remove(ctx context.Context) error {
	pods, err := n.List(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, p := range pods {
		errs = append(errs, n.Detach(ctx, p.ID))
	}
	n.applying.Lock()
	defer n.applying.Unlock()
	errs = append(errs, n.reconcile(wanted{}))
	k, err := n.look()
	if err == nil {
		err = n.sysctls.stopForwarding(k)
	}
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	for _, t := range n.tables {
		errs = append(errs, t.Apply(ctx, n.rules, nil))
	}
	return errors.Join(append(errs, n.leaveFirewalls(ctx))...)
}
