package svcproxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// ForgetClients deletes the session affinities of a pod that has ended, so that the next pod with its addresses does not
// inherit them.
func (p *Proxy) ForgetClients(ctx context.Context, addresses []netip.Addr) error {
	p.mu.Lock()
	defer p.mu.Unlock()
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
