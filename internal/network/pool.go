package network

import (
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// pool assigns the addresses of the node's range to pods. It continues after the last assigned
// address, so that a released address is reused as late as possible. It never assigns the first
// address, which the node uses on the VXLAN device, nor the last one, which looks like a
// broadcast address.
type pool struct {
	cidr   netip.Prefix
	last   netip.Addr
	byAddr map[netip.Addr]string
	byID   map[string]netip.Addr
}

// avoided has the addresses of PodConfig's fields Reserved and Withheld.
type avoided struct{ reserved, withheld []netip.Addr }

// setRange changes the range. Addresses that are already assigned stay with their pods.
func (p *pool) setRange(cidr netip.Prefix) {
	if p.cidr != cidr {
		p.cidr = cidr
		p.last = netip.Addr{}
	}
}

// take assigns an address to a pod: want if it is valid, else the pod's current address, else the
// next free address. Reserved addresses are the last choice, so that they never keep a pod from starting.
// Withheld addresses are never assigned, but a pod that already has such an address keeps it.
func (p *pool) take(id string, want netip.Addr, avoid avoided) (netip.Addr, error) {
	if p.byAddr == nil {
		p.byAddr = make(map[netip.Addr]string)
		p.byID = make(map[string]netip.Addr)
	}
	if want.IsValid() {
		if owner, ok := p.byAddr[want]; ok && owner != id {
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v belongs to pod %s", want, owner)
		}
		if p.byID[id] != want && slices.Contains(avoid.withheld, want) {
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v is withheld", want)
		}
		if p.cidr.IsValid() && !p.cidr.Contains(want) { // existing pods are registered before the range is known
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v is not in this node's pod range %v", want, p.cidr)
		}
		p.give(id, want)
		return want, nil
	}
	if a, ok := p.byID[id]; ok {
		return a, nil
	}
	a, err := p.next(slices.Concat(avoid.reserved, avoid.withheld))
	if err != nil {
		a, err = p.next(avoid.withheld)
	}
	if err == nil {
		p.last = a
		p.give(id, a)
	}
	return a, err
}

func (p *pool) give(id string, a netip.Addr) {
	if was, ok := p.byID[id]; ok {
		delete(p.byAddr, was)
	}
	p.byAddr[a] = id
	p.byID[id] = a
}

func (p *pool) next(except []netip.Addr) (netip.Addr, error) {
	if !p.cidr.IsValid() {
		return netip.Addr{}, apierr.Unavailable("this node has no pod range yet")
	}
	a := p.last
	for range len(p.byAddr) + len(except) + 1 {
		a = a.Next()
		if !p.cidr.Contains(a.Next()) {
			a = p.cidr.Addr().Next()
		}
		if _, taken := p.byAddr[a]; !taken && !slices.Contains(except, a) {
			return a, nil
		}
	}
	return netip.Addr{}, apierr.Unavailable("pod range %v has no free address: %d pods use one", p.cidr, len(p.byAddr))
}

// free releases the address of a pod.
func (p *pool) free(id string) {
	delete(p.byAddr, p.byID[id])
	delete(p.byID, id)
}

// pools has a pool for each address family.
type pools struct{ four, six pool }

func (p *pools) of(a netip.Addr) *pool {
	if a.Is6() {
		return &p.six
	}
	return &p.four
}

// take assigns a pod one address from each range. On error, the pod gets no address.
func (p *pools) take(cfg PodConfig, ranges []netip.Prefix) (out []netip.Addr, err error) {
	if len(ranges) == 0 {
		return nil, apierr.Unavailable("this node has no pod range yet")
	}
	for _, r := range ranges {
		a, err := p.of(r.Addr()).take(cfg.ID, sameFamily(cfg.Addresses, r.Addr()), avoided{reserved: cfg.Reserved, withheld: cfg.Withheld})
		if err != nil {
			p.free(cfg.ID)
			return nil, err
		}
		out = append(out, a)
	}
	return out, nil
}

func (p *pools) free(id string) {
	p.four.free(id)
	p.six.free(id)
}
