package svcproxy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// Route is an address and port that the node translates, and where it leads.
type Route struct {
	Address  netip.AddrPort `json:"address"`
	Protocol string         `json:"protocol"`
	// Owner is the service or pod that has the address, such as "service demo/web".
	Owner string `json:"owner"`
	// Endpoints get the connections. Without any, connections are refused.
	Endpoints []netip.AddrPort `json:"endpoints"`
}

// Routes returns the translations that are in the kernel, sorted by address.
func (p *Proxy) Routes(ctx context.Context) ([]Route, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.active()) == 0 {
		return nil, fmt.Errorf("the node has no service rules yet")
	}
	out := []Route{}
	for _, s := range p.active() {
		list, err := p.routes(ctx, s)
		if err != nil {
			return nil, err
		}
		out = append(out, list...)
	}
	return out, nil
}

func (p *Proxy) routes(ctx context.Context, s *state) ([]Route, error) {
	set := fixedSet(s.family, setServices)
	list, err := p.rules.Elements(ctx, s.family, tableName, &set)
	if err != nil {
		return nil, err
	}
	found := make(map[frontend]*Route, len(list))
	for _, e := range list {
		f := frontendFrom(e.Key)
		owner := "unknown"
		if of, ok := s.owners[f]; ok {
			owner = of.String()
		}
		found[f] = &Route{Address: netip.AddrPortFrom(f.addr, f.port), Protocol: f.proto.String(), Owner: owner,
			Endpoints: []netip.AddrPort{}}
	}
	for g := range s.maps {
		if g.inside {
			continue
		}
		set := g.mapSet(s.family)
		if list, err = p.rules.Elements(ctx, s.family, tableName, &set); err != nil {
			return nil, err
		}
		for _, e := range list {
			if r := found[frontendFrom(e.Key[:len(e.Key)-4])]; r != nil { // without the index
				r.Endpoints = append(r.Endpoints, endpointFrom(e.Value))
			}
		}
	}
	out := make([]Route, 0, len(found))
	for r := range maps.Values(found) {
		slices.SortFunc(r.Endpoints, netip.AddrPort.Compare)
		out = append(out, *r)
	}
	slices.SortFunc(out, func(a, b Route) int { return cmp.Or(a.Address.Compare(b.Address), cmp.Compare(a.Protocol, b.Protocol)) })
	return out, nil
}

// frontendFrom is the inverse of frontend.key.
func frontendFrom(key nft.Data) frontend {
	size := len(key) - 8
	return frontend{addr: addrFrom(key[:size]), proto: Protocol(key[size]), port: portFrom(key[size+4:])}
}

func endpointFrom(value nft.Data) netip.AddrPort {
	size := len(value) - 4
	return netip.AddrPortFrom(addrFrom(value[:size]), portFrom(value[size:]))
}
