package netpolicy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// ruleset is what Rules needs of nftables. nft.Conn and nfttest.Fake provide it.
type ruleset interface {
	Commit(ctx context.Context, changes nft.Changes) error
	Intact(ctx context.Context, family nft.Family, table string) (bool, error)
	Watch(ctx context.Context, changed func(), tables ...nft.TableID) error
}

// Rules are the rules in the kernel.
type Rules struct {
	kernel ruleset
	// forget deletes tracked connections, see link.Handle.ForgetConnections.
	forget func(drop func(link.Connection) bool) error
	// addresses lists the addresses of the node.
	addresses func() ([]link.Address, error)
	close     func() error

	mu      sync.Mutex
	tables  []*nft.Owned
	refused nft.Refused[Object]
	closed  map[Object]string // the objects that allow nothing, with the reason
	last    Config            // as committed
	// lost has the former peers whose tracked connections have yet to be checked against the rules.
	lost map[netip.Addr]bool
}

// Open returns the rules in a network namespace, whose path is netNS; "" is the caller's own. The rules of an earlier
// process stay in force until the first Apply.
func Open(netNS string) (*Rules, error) {
	conn, err := nft.Open(netNS)
	if err != nil {
		return nil, err
	}
	links, err := link.Open(netNS)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	r := newRules(conn)
	r.forget = links.ForgetConnections
	r.addresses = links.Addresses.List
	r.close = func() error { return errors.Join(conn.Close(), links.Close()) }
	return r, nil
}

func newRules(kernel ruleset) *Rules {
	return &Rules{kernel: kernel, tables: nft.Own(tableName), refused: nft.Refused[Object]{}, lost: map[netip.Addr]bool{}}
}

// Close leaves the rules in force.
func (r *Rules) Close() error { return r.close() }

// Apply replaces the rules of each address family in one transaction. Applying the same cfg again restores rules that another program has
// changed. A policy or balancer that is too large, or whose rules the kernel refuses, allows nothing, see Closed. If a
// commit fails, the former rules still hold.
func (r *Rules) Apply(ctx context.Context, cfg Config) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	closed := cfg.excess()
	cfg = cfg.closing(func(o Object) bool { return closed[o] != "" })
	accepted := cfg
	commit := func() (err error) {
		accepted = cfg.closing(func(o Object) bool { return r.refused[o] != "" })
		for _, t := range r.tables {
			err = errors.Join(err, t.Apply(ctx, r.kernel, render(t.Family, accepted)))
		}
		return err
	}
	if err := r.refused.Commit(commit, cfg.objects, func(some []Object) error { return r.try(ctx, cfg, some) }); err != nil {
		return fmt.Errorf("commit the rules of network policies: %w", err)
	}
	maps.Copy(closed, r.refused)
	lostPeers(r.lost, r.last, accepted)
	r.closed = closed
	r.last = accepted
	return r.revokeLocked()
}

// try returns an error unless the kernel accepts the rules of some of the objects.
func (r *Rules) try(ctx context.Context, cfg Config, some []Object) error {
	cfg = cfg.closing(func(o Object) bool { return !slices.Contains(some, o) })
	for _, t := range r.tables {
		if want := render(t.Family, cfg); want != nil {
			if err := nft.Try(ctx, r.kernel, nft.Diff(nil, want)); err != nil {
				return err
			}
		}
	}
	return nil
}

// revokeLocked ends the connections with lost peers, and to pods that have just been attached, that the rules do not allow.
func (r *Rules) revokeLocked() error {
	attached := r.last.Attached
	if len(r.lost) == 0 && !slices.ContainsFunc(r.last.Pods, func(p Pod) bool { return slices.Contains(attached, p.Address) }) {
		return nil
	}
	addresses, err := r.addresses()
	if err != nil {
		return err
	}
	isNode := map[netip.Addr]bool{}
	for _, a := range addresses {
		isNode[a.Prefix.Addr()] = true
	}
	denies := r.last.denies()
	if err := r.forget(func(c link.Connection) bool {
		client := c.Source.Addr()
		server := c.Server.Addr()
		if isNode[client] || isNode[server] { // policies apply only to forwarded packets
			return false
		}
		// The rules accept every tracked connection, so a connection that they would deny now must be deleted.
		checkIngress := r.lost[client] || slices.Contains(attached, server)
		if checkIngress && denies(to, c) {
			return true
		}
		checkEgress := r.lost[server]
		return checkEgress && denies(from, c)
	}); err != nil {
		return fmt.Errorf("end the connections that network policies no longer allow: %w", err)
	}
	clear(r.lost)
	return nil
}

// Closed returns the policies and balancers that allow nothing because the last Apply could not apply them, each with
// the reason. The caller must not modify the result.
func (r *Rules) Closed() map[Object]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.closed
}

// Intact reports whether the tables with the source ranges of some load balancers exist, and no other program has changed them.
// Unlike Apply, it takes no longer for large policies.
func (r *Rules) Intact(ctx context.Context, list []Balancer) (bool, error) {
	for _, t := range nft.BothFamilies(tableName) {
		if !slices.ContainsFunc(list, func(b Balancer) bool { return slices.ContainsFunc(b.Addresses, t.Family.Has) }) {
			continue
		}
		if intact, err := r.kernel.Intact(ctx, t.Family, t.Name); err != nil || !intact {
			return false, err
		}
	}
	return true, nil
}

// Remove deletes all rules.
func (r *Rules) Remove(ctx context.Context) error { return r.Apply(ctx, Config{}) }

// Watch calls changed when another program has changed the rules, until ctx ends.
func (r *Rules) Watch(ctx context.Context, changed func()) error {
	return r.kernel.Watch(ctx, changed, nft.BothFamilies(tableName)...)
}
