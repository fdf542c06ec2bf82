package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

const sinkPort, streamBuffer = 8080, 128 << 10

// netPath leads from a network namespace to addresses behind which sinks listen.
type netPath struct {
	from string
	to   []netip.Addr
}

// throughput returns the bytes per second of one TCP stream.
func (p netPath) throughput(ctx context.Context) (float64, error) {
	var c net.Conn
	err := netns.Do(p.from, func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, "tcp", netip.AddrPortFrom(p.to[0], sinkPort).String())
		return err
	})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	b, sent, begun := make([]byte, streamBuffer), 0, time.Now()
	for err = c.SetDeadline(begun.Add(10 * time.Second)); err == nil && time.Since(begun) < 200*time.Millisecond; sent += len(b) {
		_, err = c.Write(b)
	}
	return float64(sent) / time.Since(begun).Seconds(), err
}

// handshake returns the median time of connections to random addresses, in ns.
func (p netPath) handshake(ctx context.Context) (float64, error) {
	var took samples
	err := netns.Do(p.from, func() error {
		for range 300 {
			one, err := connectOnce(p.to[rand.IntN(len(p.to))])
			if err != nil {
				return fmt.Errorf("connect: %w", err)
			}
			took = append(took, one)
		}
		return ctx.Err()
	})
	return float64(took.at(50)), err
}

// connectOnce returns the time of a blocking connect to a sink, and resets the connection.
func connectOnce(a netip.Addr) (time.Duration, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if err := errors.Join(unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_SYNCNT, 2)); err != nil {
		return 0, err
	}
	begun := time.Now()
	err = unix.Connect(fd, &unix.SockaddrInet4{Addr: a.As4(), Port: sinkPort})
	return time.Since(begun), err
}

// sinks are TCP servers that discard what they receive, from one connection at a time.
type sinks struct {
	listeners []net.Listener
	serving   sync.WaitGroup
}

func (s *sinks) listen(ns string) error {
	var l net.Listener
	if err := netns.Do(ns, func() (err error) {
		l, err = net.ListenTCP("tcp4", &net.TCPAddr{Port: sinkPort})
		return err
	}); err != nil {
		return err
	}
	s.listeners = append(s.listeners, l)
	s.serving.Go(func() {
		b := make([]byte, streamBuffer)
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			for err = c.SetDeadline(time.Now().Add(10 * time.Second)); err == nil; {
				_, err = c.Read(b)
			}
			c.Close()
		}
	})
	return nil
}

func (s *sinks) close() {
	for _, l := range s.listeners {
		l.Close()
	}
	s.serving.Wait()
}

// barePath creates a client, a router and a server as namespaces, in a new directory. The caller calls remove, also
// after an error.
func barePath(dir string, servers *sinks) (_ netPath, remove func() error, err error) {
	client, server, router := filepath.Join(dir, "client"), filepath.Join(dir, "server"), filepath.Join(dir, "router")
	remove = func() error { return errors.Join(netns.Delete(client), netns.Delete(server), netns.Delete(router)) }
	if err := os.Mkdir(dir, 0o700); err != nil {
		return netPath{}, remove, err
	}
	r, err := newNamespace(router)
	if err != nil {
		return netPath{}, remove, err
	}
	defer r.Close()
	return netPath{client,
			[]netip.Addr{numbered(2, 2)}}, remove, errors.Join(r.SetSysctls(link.Sysctl{Name: "net/ipv4/ip_forward", Value: "1"}),
			behindRouter(r, client, 1), behindRouter(r, server, 2), servers.listen(server))
}

// translated adds the least that any service needs to the bare path in dir: one rule that translates an address.
func translated(ctx context.Context, dir string, p netPath) (netPath, error) {
	rules, err := nft.Open(filepath.Join(dir, "router"))
	if err != nil {
		return p, err
	}
	defer rules.Close()
	service := numbered(96, 1)
	servers := nft.Set{Name: "servers", Key: []nft.Type{nft.TypeAddr}, Value: []nft.Type{nft.TypeAddr, nft.TypePort},
		Elements: []nft.Element{
			{Key: nft.Addr(service), Value: nft.Endpoint(netip.AddrPortFrom(p.to[0], sinkPort))},
		}}
	chain := nft.Chain{
		Name: "prerouting", Hook: &nft.Hook{Type: "nat", At: nft.Prerouting, Priority: nft.PriorityDNAT},
		Rules: []nft.Rule{{nft.TranslateTo(servers.Name, nft.Fields(nft.DestinationAddr)...)}},
	}
	table := &nft.Table{Family: nft.IPv4, Name: "floor", Sets: []nft.Set{servers}, Chains: []nft.Chain{chain}}
	return netPath{p.from, []netip.Addr{service}}, rules.Commit(ctx, nft.Diff(nil, table))
}

func newNamespace(pin string) (*link.Handle, error) {
	if _, err := netns.Make(pin); err != nil {
		return nil, err
	}
	return link.Open(pin)
}

// behindRouter creates a namespace with the address 10.n.0.2, the MTU of a pod, and a default route.
func behindRouter(router *link.Handle, pin string, n int) error {
	h, err := newNamespace(pin)
	if err != nil {
		return err
	}
	defer h.Close()
	outer, err := router.AddVeth(link.Veth{Name: filepath.Base(pin), Peer: "eth0", PeerNetNS: pin, MTU: 1450, Up: true})
	if err != nil {
		return err
	}
	inner, _, err := h.Find("eth0")
	if err != nil {
		return err
	}
	return errors.Join(h.SetUp("eth0"),
		router.AddAddress(link.Address{Link: outer, Prefix: netip.PrefixFrom(numbered(n, 1), 24)}),
		h.AddAddress(link.Address{Link: inner.Index, Prefix: netip.PrefixFrom(numbered(n, 2), 24)}),
		h.AddRoute(link.Route{Destination: netip.PrefixFrom(netip.IPv4Unspecified(), 0), Link: inner.Index, Gateway: numbered(n, 1)}))
}
