package svcproxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// departure has the addresses of the pods that ended while the Proxy was busy.
type departure struct {
	addresses []netip.Addr
	once      sync.Once
	err       error
}

// ForgetClients deletes the session affinities of a pod that has ended, so that the next pod with its addresses does not
// inherit them. Concurrent calls share one pass, because reading a full map takes a second, during which no rules are applied.
func (p *Proxy) ForgetClients(ctx context.Context, addresses []netip.Addr) error {
	p.departing.Lock()
	if p.departure == nil {
		p.departure = &departure{}
	}
	d := p.departure
	d.addresses = append(d.addresses, addresses...)
	p.departing.Unlock()

	d.once.Do(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.departing.Lock()
		p.departure = nil
		p.departing.Unlock()
		d.err = p.forgetClientsLocked(context.WithoutCancel(ctx), d.addresses) // the ruleset has a time limit of its own
	})
	return d.err
}

func (p *Proxy) forgetClientsLocked(ctx context.Context, addresses []netip.Addr) error {
	for _, s := range p.active() {
		if !s.hasAffinity() {
			continue
		}
		set := fixedSet(s.family, setAffinity)
		own := s.family.Addrs(addresses)
		if err := p.rules.DropElements(ctx, s.family, tableName, &set, func(e nft.Element) bool {
			return slices.ContainsFunc(own, func(a netip.Addr) bool { return strings.HasPrefix(string(e.Key), string(nft.Addr(a))) })
		}); err != nil {
			return fmt.Errorf("clear the session affinities of %v: %w", own, err)
		}
	}
	return nil
}

func (s *state) hasAffinity() bool {
	for c := range s.chains {
		if c.sticky > 0 {
			return true
		}
	}
	return false
}
