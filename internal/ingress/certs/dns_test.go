package certs

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/testkit"
)

const (
	zone    = "home.example.com."
	tsigKey = "c2VjcmV0IG9mIHRoZSB0ZXN0"
)

// The DNS servers.
const (
	home      = iota // the resolver, with a view of its own of example.com
	topLevel         // com
	registrar        // example.com, and all other domains in com
	primary          // zone
	secondary        // zone, after a delay; also pebble's resolver
	servers
)

// internet is a small DNS hierarchy on one port of several loopback addresses.
type internet struct {
	hosts [servers]string
	port  string

	mu       sync.Mutex
	records  []dns.RR
	cnames   map[string]string // at the registrar or in zone; a key may be a wildcard
	added    []string          // the names of all records that were ever added
	stuck    string            // the secondary never has the records whose names contain this text
	blocked  bool              // the top-level servers refuse to answer, and the home resolver knows the CNAMEs
	noDelete bool              // the primary fails to delete
	// The secondary hides a new name until it has been asked for it so many times without recursion.
	lag map[string]int
}

func newInternet(t *testing.T) *internet {
	n := &internet{cnames: map[string]string{}, lag: map[string]int{}}
	for i := range n.hosts {
		n.hosts[i] = testkit.Loopback().String()
	}
	var listeners []*dns.Server
	var err error
	for range 100 { // another program may have the port for the other protocol
		n.port = strconv.Itoa(int(testkit.FreePort(t, testkit.Loopback())))
		if listeners, err = n.listen(); err == nil {
			break
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range listeners {
		started := make(chan struct{})
		s.NotifyStartedFunc, s.TsigSecret = func() { close(started) }, map[string]string{"acme.": tsigKey}
		s.MsgAcceptFunc = func(dns.Header) dns.MsgAcceptAction { return dns.MsgAccept }
		go func() { _ = s.ActivateAndServe() }()
		<-started
		t.Cleanup(func() { _ = s.Shutdown() })
	}
	return n
}

func (n *internet) listen() (all []*dns.Server, err error) {
	var open []io.Closer
	for i := 0; i < servers && err == nil; i++ {
		handler := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) { _ = w.WriteMsg(n.answer(i, w, query)) })
		udp, tcp := &dns.Server{Handler: handler}, &dns.Server{Handler: handler, ReadTimeout: patience}
		if udp.PacketConn, err = net.ListenPacket("udp", n.address(i)); err == nil {
			open = append(open, udp.PacketConn)
			if tcp.Listener, err = net.Listen("tcp", n.address(i)); err == nil {
				open, all = append(open, tcp.Listener), append(all, udp, tcp)
			}
		}
	}
	for i := 0; i < len(open) && err != nil; i++ {
		open[i].Close()
	}
	return all, err
}

func (n *internet) address(server int) string { return net.JoinHostPort(n.hosts[server], n.port) }

// resolver returns a resolver that waits with patience, instead of the five seconds of resolv.conf.
func (n *internet) resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(context.WithoutCancel(ctx), "udp", n.address(home))
		if err != nil {
			return nil, err
		}
		return patientConn{conn.(*net.UDPConn)}, nil
	}}
}

type patientConn struct{ *net.UDPConn }

func (c patientConn) SetDeadline(time.Time) error {
	return c.UDPConn.SetDeadline(time.Now().Add(patience))
}

func (n *internet) answer(server int, w dns.ResponseWriter, query *dns.Msg) *dns.Msg {
	n.mu.Lock()
	defer n.mu.Unlock()
	m, q := new(dns.Msg).SetReply(query), query.Question[0]
	m.Authoritative = true
	rr := func(format string, args ...any) dns.RR { return must(dns.NewRR(fmt.Sprintf(format, args...))) }
	var known []dns.RR
	switch {
	case query.Opcode == dns.OpcodeUpdate:
		if server != primary || q.Name != zone || query.IsTsig() == nil || w.TsigStatus() != nil {
			return m.SetRcode(query, dns.RcodeNotAuth)
		}
		for _, change := range query.Ns {
			h := change.Header()
			if h.Class != dns.ClassINET && n.noDelete {
				m.Rcode = dns.RcodeServerFailure
				break
			}
			n.records = slices.DeleteFunc(n.records, func(r dns.RR) bool {
				return r.Header().Name == h.Name && (h.Class == dns.ClassANY || dns.Field(r, 1) == dns.Field(change, 1))
			})
			if h.Class == dns.ClassINET {
				n.records = append(n.records, change)
				n.added = append(n.added, h.Name)
				if !hasKey(n.lag, h.Name) {
					n.lag[h.Name] = 3
				}
			}
		}
		return m.SetTsig("acme.", dns.HmacSHA256, 300, time.Now().Unix())
	case server == topLevel && n.blocked:
		m.Rcode = dns.RcodeRefused
	case q.Qtype == dns.TypeCNAME && (server == home && n.blocked || server == registrar && !dns.IsSubDomain(zone, q.Name) ||
		server >= primary):
		if target := n.cnameLocked(q.Name); target != "" {
			known = []dns.RR{rr("%s CNAME %s", q.Name, target)}
		}
	case server == home:
		known = []dns.RR{
			rr("com. NS ns.registry.net."), rr("ns.registry.net. A %s", n.hosts[topLevel]), rr("ns.other.net. A %s", n.hosts[secondary]),
			rr("example.com. NS router.lan."), rr("%s NS router.lan.", zone), rr("router.lan. A %s", n.hosts[home]),
		}
	case server == topLevel:
		labels := dns.SplitDomainName(q.Name)
		m.Authoritative = false
		m.Ns = []dns.RR{rr("%s.com. NS ns.example.com.", labels[len(labels)-2])}
		m.Extra = []dns.RR{rr("ns.example.com. A %s", n.hosts[registrar])}
	case server == registrar:
		m.Authoritative = false
		m.Ns = []dns.RR{rr("%s NS ns.%[1]s", zone), rr("%s NS ns.other.net.", zone)}
		m.Extra = []dns.RR{rr("ns.%s A %s", zone, n.hosts[primary])}
	case q.Qtype == dns.TypeA:
		known = []dns.RR{rr("%s A 127.0.0.1", q.Name)}
	case server == secondary && n.stuck != "" && strings.Contains(q.Name, n.stuck):
	case server == secondary && query.RecursionDesired:
		for i := 0; i < 20 && n.cnameLocked(q.Name) != ""; i++ {
			q.Name = n.cnameLocked(q.Name)
		}
		if n.lag[q.Name] == 0 {
			known = n.records
		}
	case server == primary || n.lag[q.Name] == 0:
		known = n.records
	default:
		n.lag[q.Name]--
	}
	for _, r := range known {
		if r.Header().Name == q.Name && r.Header().Rrtype == q.Qtype {
			m.Answer = append(m.Answer, dns.Copy(r))
		}
	}
	return m
}

// cnameLocked applies a wildcard only to a name without records of its own.
func (n *internet) cnameLocked(name string) string {
	if hasKey(n.cnames, name) || slices.ContainsFunc(n.records, func(r dns.RR) bool { return r.Header().Name == name }) {
		return n.cnames[name]
	}
	for pattern, target := range n.cnames {
		if suffix, ok := strings.CutPrefix(pattern, "*"); ok && strings.HasSuffix(name, suffix) {
			return target
		}
	}
	return ""
}

// locked runs f while no server answers.
func (n *internet) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *internet) addTXT(name, value string) {
	n.locked(func() { n.records = append(n.records, must(dns.NewRR(name+" TXT "+value))) })
}

// values returns the TXT values of all names, sorted.
func (n *internet) values() (all []string) {
	n.locked(func() {
		for _, r := range n.records {
			all = append(all, dns.Field(r, 1))
		}
	})
	slices.Sort(all)
	return all
}
