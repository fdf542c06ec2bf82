package kubeapi

import (
	"net/netip"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// pool is a bounded number of requests or bytes that is divided between users.
// No user may hold more than remains free: a single user gets at most half of
// the pool, two get a third each. So there is always room for another user.
type pool struct {
	mu    sync.Mutex
	free  int64
	taken map[string]int64 // by the result of quotaUser
}

func newPool(size int64) *pool { return &pool{free: size, taken: map[string]int64{}} }

func (p *pool) take(who string, n int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.taken[who]+n > p.free {
		return false
	}
	p.free -= n
	p.taken[who] += n
	return true
}

func (p *pool) give(who string, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += n
	p.taken[who] -= n
	if p.taken[who] == 0 {
		delete(p.taken, who)
	}
}

// reservation is the part of a pool that one request holds.
type reservation struct {
	of   *pool
	who  string
	held int64
	// exempt requests are admitted even when the pool is exhausted.
	exempt bool
}

// reservation returns an empty reservation in p for a request. Administrators
// are exempt from the limit, so that they can investigate an overload.
func (p *pool) reservation(u api.User, address string) *reservation {
	return &reservation{of: p, who: quotaUser(u, address), exempt: u.Has(masters)}
}

// take adds n to the reservation, or returns an error that tells the client to
// retry later.
func (r *reservation) take(n int64) error {
	if r.of.take(r.who, n) {
		r.held += n
		return nil
	}
	if r.exempt {
		return nil
	}
	return apierr.TooManyRequests("Too many requests, please try again later.", time.Second)
}

// leave returns the reservation to the pool.
func (r *reservation) leave() { r.of.give(r.who, r.held) }

// quotaUser returns the name under which a request's use is counted. Anonymous requests are counted by client address.
func quotaUser(u api.User, address string) string {
	if u.Name != authn.Anonymous {
		return u.QuotaName()
	}
	from, err := netip.ParseAddrPort(address)
	if err != nil {
		return u.Name
	}
	a := from.Addr().Unmap()
	if a.Is6() { // a host can choose the lower 64 bits itself
		return u.Name + " " + netip.PrefixFrom(a.WithZone(""), 64).Masked().String()
	}
	return u.Name + " " + a.String()
}
