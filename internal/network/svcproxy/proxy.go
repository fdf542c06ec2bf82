package svcproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// ruleset is the part of nftables that Proxy uses. nft.Conn and nfttest.Fake implement it.
type ruleset interface {
	Commit(ctx context.Context, changes nft.Changes) error // all or nothing
	Intact(ctx context.Context, family nft.Family, table string) (bool, error)
	Watch(ctx context.Context, changed func(), tables ...nft.TableID) error
	Elements(ctx context.Context, family nft.Family, table string, set *nft.Set) ([]nft.Element, error)
	DropElements(ctx context.Context, family nft.Family, table string, set *nft.Set, drop func(nft.Element) bool) error
}

// connections gives access to the kernel's connection tracking.
type connections interface {
	ForgetConnections(drop func(link.Connection) bool) error
}

// Proxy manages the service rules of one node. It is safe for concurrent use.
type Proxy struct {
	rules ruleset
	conns connections
	close func() error

	mu     sync.Mutex
	look   func() (host, error)
	host   host     // as of the last Apply
	tables []*table // IPv4, IPv6
	health healthPorts

	departing sync.Mutex
	departure *departure // the next pass of ForgetClients, or nil
}

// Options configure a Proxy.
type Options struct {
	// NetNS is the path of the node's network namespace; empty means the caller's own.
	NetNS string
}

// Problem is a part of a service, or of a pod's host ports, that could not be served.
type Problem struct {
	Service string // NAMESPACE/NAME, or empty
	Pod     string // NAMESPACE/NAME, or empty
	What    string
}

// Open returns a Proxy. It changes no rules: the first Apply replaces those of an earlier process
// in one transaction.
func Open(ctx context.Context, opts Options) (*Proxy, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	rules, err := nft.Open(opts.NetNS)
	if err != nil {
		return nil, fmt.Errorf("open service rules: %w", err)
	}
	links, err := link.Open(opts.NetNS)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open service rules: %w", err), rules.Close())
	}
	o, err := newObserver(opts.NetNS, links)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open service rules: %w", err), rules.Close(), links.Close())
	}
	p := newProxy(rules, links, o.look)
	p.health.netNS = opts.NetNS
	o.ignore = p.health.serves
	p.close = func() error { return errors.Join(rules.Close(), links.Close(), o.diag.Close()) }
	if p.host, err = o.look(); err != nil {
		return nil, errors.Join(fmt.Errorf("open service rules: %w", err), p.close())
	}
	return p, nil
}

func newProxy(rules ruleset, conns connections, look func() (host, error)) *Proxy {
	p := &Proxy{rules: rules, conns: conns, look: look, close: func() error { return nil }}
	for _, t := range nft.BothFamilies(tableName) {
		p.tables = append(p.tables, &table{family: t.Family, rules: rules, conns: conns, pending: newStale(), refused: nft.Refused[id]{}})
	}
	return p
}

// Close closes the netlink connections and the ports for health checks. The rules stay.
func (p *Proxy) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.health.apply(nil, false)
	return p.close()
}

// Apply sets the kernel's service rules to those of cfg. Applying the same cfg again does
// nothing, unless something else has changed the table. If the commit fails, the previous rules
// stay in force. If only the removal of stale connections and affinities fails after the commit,
// Apply returns an error but the new rules are in force; the next Apply retries the removal.
func (p *Proxy) Apply(ctx context.Context, cfg Config) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, err := p.look()
	if err != nil {
		return fmt.Errorf("service rules: %w", err)
	}
	for _, t := range p.tables {
		err = errors.Join(err, t.apply(ctx, cfg, h.without(&cfg)))
	}
	p.host = h
	p.health.addresses.Store(new(slices.Concat(cfg.NodeAddresses, cfg.SecondaryAddresses)))
	p.health.apply(cfg.HealthChecks, err == nil)
	return err
}

// active returns the states of the tables that this process has committed.
func (p *Proxy) active() (out []*state) {
	for _, t := range p.tables {
		if t.state != nil {
			out = append(out, t.state)
		}
	}
	return out
}

// ForgetPods deletes the tracked TCP connections to pods that have ended. Otherwise, if a client reused
// the source port of such a connection, the kernel would send it to the ended pod.
func (p *Proxy) ForgetPods(ended []netip.Addr) error {
	err := p.conns.ForgetConnections(func(c link.Connection) bool {
		return c.Protocol == uint8(TCP) && slices.Contains(ended, c.Server.Addr())
	})
	if err != nil {
		return fmt.Errorf("clear connections to pods that have ended: %w", err)
	}
	return nil
}

// Problems returns what the last Apply could not serve, to be shown to the user.
func (p *Proxy) Problems() []Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := slices.Clone(p.health.problems)
	add := func(of id, what string) {
		problem := Problem{Service: of.name, What: what}
		if of.pod {
			problem.Service = ""
			problem.Pod = of.name
		}
		out = append(out, problem)
	}
	for _, s := range p.active() {
		for of, list := range s.problems {
			for _, what := range list {
				add(of, what)
			}
		}
	}
	for _, t := range p.tables {
		for of, why := range t.refused {
			add(of, "not served: "+why)
		}
	}
	slices.SortStableFunc(out, func(a, b Problem) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.Pod, b.Pod))
	})
	return slices.Compact(out)
}

// Watch runs until ctx ends and calls changed when Apply is needed although no object has
// changed: because another program changed the table, or because a program of the host started or
// stopped listening on a port.
func (p *Proxy) Watch(ctx context.Context, changed func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- p.rules.Watch(ctx, changed, nft.BothFamilies(tableName)...) }()
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-ended:
			return err
		case <-ticker.C:
			if differs, err := p.differs(); err != nil {
				cancel()
				return errors.Join(err, <-ended)
			} else if differs {
				changed()
			}
		}
	}
}

// differs reports whether the host has changed since the rules were created.
func (p *Proxy) differs() (bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.active()) == 0 {
		return false, nil // an Apply is pending anyway
	}
	h, err := p.look()
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(p.active(), func(s *state) bool {
		now := h.without(&s.Config)
		now.addresses = s.family.Prefixes(now.addresses)
		return !now.equal(&s.host)
	}), nil
}

// Remove removes the service rules.
func (p *Proxy) Remove(ctx context.Context) error { return p.Apply(ctx, Config{}) }
