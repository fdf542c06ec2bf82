package network

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// pool assigns the addresses of the node's range to pods. It continues after the last assigned
// address, so that a released address is reused late; see choose. It never assigns the first
// address, which the node uses on the VXLAN device, nor the last one, which looks like a
// broadcast address.
type pool struct {
	cidr   netip.Prefix
	last   netip.Addr
	byAddr map[netip.Addr]string
	byID   map[string]netip.Addr
	// namespaces has the namespace of each pod in byID. That of an earlier process's pod is "" until the pod is attached again.
	namespaces map[string]string
	// recent has the free addresses that pods have released within the quarantine, the oldest first. Service rules, routes and
	// DNS caches may still lead there, so no other namespace gets these addresses.
	recent []release
}

// release is the end of a pod's use of an address.
type release struct {
	address   netip.Addr
	namespace string
	at        time.Time
}

const (
	// quarantine is how long a released address stays with its namespace.
	quarantine = 2 * time.Minute
	// minReuseDistance is the number of addresses that a namespace has in the quarantine before it reuses the oldest, unless no other
	// address is free.
	minReuseDistance = 16
)

// applicant has PodConfig's fields Namespace, Reserved and Withheld.
type applicant struct {
	namespace          string
	reserved, withheld []netip.Addr
}

// setRange changes the range. Addresses that are already assigned stay with their pods.
func (p *pool) setRange(cidr netip.Prefix) {
	if p.cidr != cidr {
		p.cidr = cidr
		p.last = netip.Addr{}
		p.recent = nil
	}
}

// take assigns an address to a pod: want if it is valid, else the pod's current address, else the
// next free address. Reserved addresses are the last choice, so that they never keep a pod from starting.
// Withheld addresses are never assigned, but a pod that already has such an address keeps it.
func (p *pool) take(id string, want netip.Addr, pod applicant) (netip.Addr, error) {
	if p.byAddr == nil {
		p.byAddr = make(map[netip.Addr]string)
		p.byID = make(map[string]netip.Addr)
		p.namespaces = make(map[string]string)
	}
	p.recent = slices.DeleteFunc(p.recent, func(r release) bool { return time.Since(r.at) >= quarantine })
	if want.IsValid() {
		if owner, ok := p.byAddr[want]; ok && owner != id {
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v belongs to pod %s", want, owner)
		}
		if p.byID[id] != want && slices.Contains(pod.withheld, want) {
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v is withheld", want)
		}
		isOthers := func(r release) bool { return r.address == want && r.namespace != pod.namespace && r.namespace != "" }
		if slices.ContainsFunc(p.recent, isOthers) {
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v has just been released by another namespace", want)
		}
		if p.cidr.IsValid() && !p.cidr.Contains(want) { // existing pods are registered before the range is known
			return netip.Addr{}, apierr.New(apierr.ErrConflict, "address %v is not in this node's pod range %v", want, p.cidr)
		}
		p.give(id, pod.namespace, want)
		return want, nil
	}
	if a, ok := p.byID[id]; ok {
		return a, nil
	}
	a, err := p.choose(pod)
	if err == nil {
		p.last = a
		p.give(id, pod.namespace, a)
	}
	return a, err
}

// choose returns the best free address for a pod.
func (p *pool) choose(pod applicant) (netip.Addr, error) {
	avoided := slices.Concat(pod.reserved, pod.withheld)
	var own, foreign []netip.Addr
	for _, r := range p.recent {
		switch {
		case r.namespace != pod.namespace:
			foreign = append(foreign, r.address)
		case !slices.Contains(avoided, r.address):
			own = append(own, r.address)
		}
	}
	// One namespace must not pass all addresses through the quarantine, or the pods of other namespaces would have to wait.
	if len(own) >= minReuseDistance && p.isHalfUsed() {
		return own[0], nil
	}
	if a, err := p.next(slices.Concat(avoided, foreign, own)); err == nil {
		return a, nil
	}
	if len(own) > 0 {
		return own[0], nil
	}
	a, err := p.next(slices.Concat(pod.withheld, foreign)) // a reserved address
	if err != nil && len(foreign) > 0 {
		return a, fmt.Errorf("%w, and other namespaces have released %d in the last %v", err, len(foreign), quarantine)
	}
	return a, err
}

// isHalfUsed reports whether at least half of the range is assigned or in the quarantine. That never happens with IPv6.
func (p *pool) isHalfUsed() bool {
	if !p.cidr.Addr().Is4() {
		return false
	}
	size := 1 << (32 - p.cidr.Bits())
	return len(p.byAddr)+len(p.recent) >= size/2
}

func (p *pool) give(id, namespace string, a netip.Addr) {
	if was, ok := p.byID[id]; ok {
		delete(p.byAddr, was)
	}
	p.byAddr[a] = id
	p.byID[id] = a
	p.namespaces[id] = namespace
	p.recent = slices.DeleteFunc(p.recent, func(r release) bool { return r.address == a })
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
	a := p.byID[id]
	if a.Is4() && p.cidr.Contains(a) { // an IPv6 range is too large for next to wrap around
		p.recent = append(p.recent, release{address: a, namespace: p.namespaces[id], at: time.Now()})
	}
	delete(p.byAddr, a)
	delete(p.byID, id)
	delete(p.namespaces, id)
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
	pod := applicant{namespace: cfg.Namespace, reserved: cfg.Reserved, withheld: cfg.Withheld}
	for _, r := range ranges {
		a, err := p.of(r.Addr()).take(cfg.ID, sameFamily(cfg.Addresses, r.Addr()), pod)
		if err != nil {
			p.free(cfg.ID)
			return nil, err
		}
		out = append(out, a)
	}
	return out, nil
}

// setNamespace records the namespace of a pod that already has its addresses.
func (p *pools) setNamespace(id, namespace string) {
	for _, family := range []*pool{&p.four, &p.six} {
		if _, ok := family.byID[id]; ok {
			family.namespaces[id] = namespace
		}
	}
}

func (p *pools) free(id string) {
	p.four.free(id)
	p.six.free(id)
}
