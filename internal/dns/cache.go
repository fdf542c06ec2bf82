package dns

import (
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// Bounds on the cache of upstream answers.
const (
	maxCacheTTL  = 30 * time.Second
	maxCacheSize = 4096 // bytes of one answer
	evictLook    = 16   // entries examined per eviction
)

// cache holds upstream answers for a short time. It never contains names of the cluster.
type cache struct {
	limit int

	mu sync.Mutex
	m  map[question]cached
}

type cached struct {
	packed        []byte // unpacked, a message can take thirty times its size
	since, expire time.Time
}

func newCache(limit int) *cache { return &cache{limit: limit, m: map[question]cached{}} }

// get returns a copy of the answer with its TTLs reduced by its age, or nil.
func (c *cache) get(key question, now time.Time) *dns.Msg {
	c.mu.Lock()
	e, ok := c.m[key]
	if ok && !now.Before(e.expire) {
		delete(c.m, key)
		ok = false
	}
	c.mu.Unlock()
	if !ok {
		return nil
	}
	age := uint32(now.Sub(e.since).Seconds())
	m := new(dns.Msg)
	if m.Unpack(e.packed) != nil {
		return nil // an upstream can still answer
	}
	for _, rrs := range [][]dns.RR{m.Answer, m.Ns, m.Extra} {
		for _, rr := range rrs {
			if h := rr.Header(); h.Rrtype != dns.TypeOPT {
				h.Ttl -= min(age, h.Ttl)
			}
		}
	}
	return m
}

// put stores an answer if it has a lifetime.
func (c *cache) put(key question, m *dns.Msg, now time.Time) {
	ttl := lifetime(m)
	if ttl <= 0 || c.limit <= 0 {
		return
	}
	if m.Truncated || m.Len() > maxCacheSize {
		return
	}
	packed, err := m.Pack()
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, have := c.m[key]; !have && len(c.m) >= c.limit {
		c.evictLocked(now)
	}
	c.m[key] = cached{packed: packed, since: now, expire: now.Add(ttl)}
}

// evictLocked examines a few entries and drops the expired entries or, if none has expired, the
// entry that expires first.
func (c *cache) evictLocked(now time.Time) {
	var oldest question
	var at time.Time
	n := 0
	dropped := false
	for k, e := range c.m {
		if !now.Before(e.expire) {
			delete(c.m, k)
			dropped = true
		} else if at.IsZero() || e.expire.Before(at) {
			oldest = k
			at = e.expire
		}
		n++
		if n == evictLook {
			break
		}
	}
	if !dropped {
		delete(c.m, oldest)
	}
}

// lifetime returns how long an answer may be cached: the shortest TTL of its records or, for a
// negative answer, the negative TTL from the zone's SOA (RFC 2308).
func lifetime(m *dns.Msg) time.Duration {
	if m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError {
		return 0
	}
	ttl := uint32(maxCacheTTL / time.Second)
	for _, rr := range m.Answer {
		ttl = min(ttl, rr.Header().Ttl)
	}
	negative := m.Rcode == dns.RcodeNameError || !answers(m)
	for _, rr := range m.Ns {
		if soa, ok := rr.(*dns.SOA); ok && negative {
			return time.Duration(min(ttl, soa.Hdr.Ttl, soa.Minttl)) * time.Second
		}
	}
	if negative {
		return 0
	}
	return time.Duration(ttl) * time.Second
}

// answers reports whether m contains records of the queried type, not only aliases.
func answers(m *dns.Msg) bool {
	return slices.ContainsFunc(m.Answer, func(rr dns.RR) bool {
		return len(m.Question) == 1 && asksFor(m.Question[0].Qtype, rr.Header().Rrtype)
	})
}
