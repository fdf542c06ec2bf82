//go:build linux

package netcheck

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
)

const (
	smallPacket = 100 // bytes; passes every link
	attempts    = 5   // datagrams of one probe, spread over its timeout
)

var (
	errNoAnswer = errors.New("no answer")
	errNoName   = errors.New("no such name")
)

// origin is a network namespace from which probes are sent: a pod's or the node's.
type origin struct {
	netNS     string
	addresses []netip.Addr
	timeout   time.Duration
}

func sameFamily(a netip.Addr) func(netip.Addr) bool {
	return func(b netip.Addr) bool { return a.Is4() == b.Is4() }
}

func (o origin) hasFamily(a netip.Addr) bool { return slices.ContainsFunc(o.addresses, sameFamily(a)) }

// dial connects to a numeric address.
func (o origin) dial(ctx context.Context, network, address string) (c net.Conn, err error) {
	err = netns.Do(o.netNS, func() (err error) {
		d := net.Dialer{Timeout: o.timeout}
		c, err = d.DialContext(ctx, network, address)
		return err
	})
	return c, brief(err)
}

// brief removes the operation and the addresses from an error of a socket.
func brief(err error) error {
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		return errNoAnswer
	}
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno
	}
	return err
}

// connect opens and closes a TCP connection.
func (o origin) connect(ctx context.Context, to netip.AddrPort) error {
	c, err := o.dial(ctx, "tcp", to.String())
	if err != nil {
		return err
	}
	return c.Close()
}

// resolve asks a DNS server for the addresses of a host, unless the host is an address.
func (o origin) resolve(ctx context.Context, server netip.AddrPort, host string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return o.dial(ctx, network, server.String())
	}}
	found, err := r.LookupNetIP(ctx, "ip", strings.TrimSuffix(host, ".")+".")
	if e, ok := errors.AsType[*net.DNSError](err); ok && e.IsNotFound {
		return nil, errNoName
	} else if ok && !e.IsTimeout {
		return nil, errors.New(e.Err) // e names a server of resolv.conf, which was not asked
	}
	for i := range found {
		found[i] = found[i].Unmap()
	}
	return found, brief(err)
}

// mtu returns the size of the largest packet that the kernel sends to an address.
func (o origin) mtu(ctx context.Context, to netip.Addr) (mtu int, err error) {
	c, err := o.dial(ctx, "udp", netip.AddrPortFrom(to, 9).String()) // sends nothing
	if err != nil {
		return 0, err
	}
	defer c.Close()
	raw, err := c.(*net.UDPConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	level := unix.IPPROTO_IP
	option := unix.IP_MTU
	if to.Is6() {
		level = unix.IPPROTO_IPV6
		option = unix.IPV6_MTU
	}
	cerr := raw.Control(func(fd uintptr) { mtu, err = unix.GetsockoptInt(int(fd), level, option) })
	return mtu, errors.Join(cerr, err)
}

// ping sends echo requests in packets of the given size until one is answered. If a router reports a
// smaller MTU, the kernel fragments the next request, so only a path that drops packets silently fails.
func (o origin) ping(ctx context.Context, to netip.Addr, size int) error {
	const echoHeader = 8
	network := "ip4:1"
	header := ipv4.HeaderLen
	kind := icmp.Type(ipv4.ICMPTypeEcho)
	if to.Is6() {
		network = "ip6:58"
		header = ipv6.HeaderLen
		kind = ipv6.ICMPTypeEchoRequest
	}
	c, err := o.dial(ctx, network, to.String())
	if err != nil {
		return err
	}
	defer c.Close()
	data := make([]byte, max(size, smallPacket)-header-echoHeader)
	rand.Read(data)
	request, err := (&icmp.Message{Type: kind, Body: &icmp.Echo{ID: int(data[0])<<8 | int(data[1]), Data: data}}).Marshal(nil)
	if err != nil {
		return err
	}
	for range attempts {
		if err = echo(c, request, data, o.timeout/attempts); err == nil || ctx.Err() != nil {
			break
		}
	}
	return brief(err)
}

// echo sends a request and waits for a packet that ends with its data.
func echo(c net.Conn, request, data []byte, timeout time.Duration) error {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := c.Write(request); err != nil {
		return err
	}
	b := make([]byte, ipv4.HeaderLen+len(request)) // cuts off an ICMP error that quotes the request
	for {
		// Other errors come from ICMP messages, which may concern any ping to this address.
		if n, err := c.Read(b); errors.Is(err, os.ErrDeadlineExceeded) || bytes.HasSuffix(b[:n], data) {
			return err
		}
	}
}
