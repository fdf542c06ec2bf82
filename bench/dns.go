package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"time"

	miekg "github.com/miekg/dns"
	"golang.org/x/net/ipv4"

	"github.com/wherry-project/wherry/internal/dns"
)

const (
	// dnsCommand is the first argument of a process that serves DNS.
	dnsCommand = "dns"
	// manyServices is the size of the cluster, endpointsEach that of a service.
	manyServices, endpointsEach = 10_000, 3
	// Each client sends a batch of queries, and waits for their replies.
	dnsClients, dnsBatch, dnsRounds = 4, 16, 5
)

// dns measures the cluster's DNS server in turn with the bare library.
func (b *bench) dns(ctx context.Context) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	at, err := freeAddresses(2)
	if err != nil {
		return err
	}
	for i, kind := range []string{"bare", "wherry"} {
		p, failed := b.startSaying(ctx, "ready", self, dnsCommand, kind, at[i])
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, p.kill()) }()
	}
	rows := []dnsLoad{
		{"bare miekg/dns, a constant answer", at[0], "", miekg.TypeA, 1, 0},
		{"A of a service", at[1], "", miekg.TypeA, 1, 1.3},
		{"a name that does not exist", at[1], "www.no-", miekg.TypeA, 0, 1.3},
		{"SRV of a service (slow path)", at[1], "_http._tcp.", miekg.TypeSRV, 1, 0},
	}
	rates, err := inTurn(dnsRounds, len(rows), func(i int) (float64, error) { return rows[i].rate(ctx) })
	if err != nil {
		return err
	}
	t := &table{
		title: "DNS queries per second",
		about: fmt.Sprintf("Each server is a process of its own. Up to %d queries are in flight over UDP on loopback, "+
			"for random ones of %d services with %d endpoints each. Medians of %d rounds, in turn.",
			dnsClients*dnsBatch, manyServices, endpointsEach, dnsRounds),
		head: []string{"", "queries", "÷ bare", "goal"},
	}
	for i, r := range rows {
		ratio, verdict := medianRatio(rates[i], rates[0]), ""
		if r.goal > 0 {
			verdict = goal(ratio >= r.goal, fmt.Sprint("≥ ", r.goal))
		}
		t.add(r.name, perSecond(median(rates[i])), fmt.Sprintf("%.2f", ratio), verdict)
	}
	before := liveHeap()
	records := manyRecords()
	size := liveHeap() - before
	runtime.KeepAlive(records)
	t.note("The records take %s of heap; %s.", mebi(size), goal(size <= 5<<20, "≤ 5 MiB"))
	b.out.show(t)
	return nil
}

// inTurn measures each of n cases once per round, and returns the results by case.
func inTurn(rounds, n int, measure func(i int) (float64, error)) ([][]float64, error) {
	results := make([][]float64, n)
	for range rounds {
		for i := range n {
			r, err := measure(i)
			if err != nil {
				return nil, err
			}
			results[i] = append(results[i], r)
		}
	}
	return results, nil
}

// medianRatio compares two cases of inTurn round by round.
func medianRatio(a, b []float64) float64 {
	var ratios []float64
	for i := range a {
		ratios = append(ratios, a[i]/b[i])
	}
	return median(ratios)
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// dnsLoad is one kind of query.
type dnsLoad struct {
	name, server string
	prefix       string // before the name of the service
	qtype        uint16
	answers      byte
	goal         float64
}

// rate returns the replies per second.
func (l dnsLoad) rate(ctx context.Context) (_ float64, err error) {
	queries := make([][]byte, manyServices)
	for i := range queries {
		name := fmt.Sprintf("%sservice-%d.space-%d.svc.cluster.local.", l.prefix, i, i%100)
		if queries[i], err = new(miekg.Msg).SetQuestion(name, l.qtype).Pack(); err != nil {
			return 0, err
		}
	}
	var clients [dnsClients]dnsClient
	for i := range clients {
		conn, err := net.Dial("udp", l.server)
		if err != nil {
			return 0, err
		}
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
			return 0, err
		}
		clients[i].conn = ipv4.NewPacketConn(conn.(*net.UDPConn))
		for j := range dnsBatch {
			clients[i].in[j].Buffers = [][]byte{make([]byte, miekg.MinMsgSize)}
		}
	}
	c, err := load(ctx, dnsClients, time.Second, func(_ context.Context, i, _ int) error { return clients[i].exchange(queries, l.answers) })
	return c.rate * dnsBatch, errors.Join(err, ctx.Err())
}

type dnsClient struct {
	conn    *ipv4.PacketConn
	in, out [dnsBatch]ipv4.Message
}

// exchange sends a batch of random queries and checks the number of answers in each reply.
func (c *dnsClient) exchange(queries [][]byte, answers byte) error {
	for i := range c.out {
		c.out[i].Buffers = queries[rand.IntN(len(queries)):][:1]
	}
	if _, err := c.conn.WriteBatch(c.out[:], 0); err != nil {
		return err
	}
	for left := dnsBatch; left > 0; {
		n, err := c.conn.ReadBatch(c.in[:], 0)
		if err != nil {
			return err
		}
		for _, m := range c.in[:n] {
			if got := m.Buffers[0][7]; got != answers {
				return fmt.Errorf("a reply has %d answers, want %d", got, answers)
			}
		}
		left -= n
	}
	return nil
}

// numbered returns address i of the network 10.second.0.0/16.
func numbered(second, i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(second), byte(i >> 8), byte(i)})
}

func manyRecords() *dns.Records {
	services := make([]dns.Service, manyServices)
	for i := range services {
		s := &services[i]
		s.Namespace, s.Name = fmt.Sprint("space-", i%100), fmt.Sprint("service-", i)
		s.ClusterIPs, s.Ports = []netip.Addr{numbered(96, i)}, []dns.Port{{Name: "http", Protocol: "TCP", Port: 80}}
		for j := range endpointsEach {
			s.Endpoints = append(s.Endpoints, dns.Endpoint{Address: numbered(244, endpointsEach*i+j), Ready: true, Ports: s.Ports})
		}
	}
	return dns.NewRecords(nil, services, nil)
}

// serveDNS runs Wherry's server or the bare library until the process is killed. It prints "ready" when it is
// serving.
func serveDNS(ctx context.Context, kind, address string) error {
	if kind == "bare" {
		ip := net.IP{10, 96, 0, 1}
		s := miekg.Server{Addr: address, Net: "udp", NotifyStartedFunc: func() { fmt.Println("ready") }}
		s.Handler = miekg.HandlerFunc(func(w miekg.ResponseWriter, req *miekg.Msg) {
			m := new(miekg.Msg).SetReply(req)
			m.Answer = []miekg.RR{&miekg.A{Hdr: miekg.RR_Header{Name: req.Question[0].Name, Rrtype: miekg.TypeA, Class: miekg.ClassINET},
				A: ip}}
			_ = w.WriteMsg(m) // the client notices a missing reply
		})
		return s.ListenAndServe()
	}
	s, err := dns.Open(dns.Config{Listen: []netip.AddrPort{netip.MustParseAddrPort(address)}})
	if err != nil {
		return err
	}
	s.SetRecords(manyRecords())
	fmt.Println("ready")
	return s.Run(ctx)
}
