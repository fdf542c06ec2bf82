package svcproxy

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
)

// host is the state of the node apart from its pods: the addresses of its links, and the ports on
// which its own programs listen.
type host struct {
	addresses []netip.Prefix    // with their networks, sorted
	own       []netip.Addr      // the addresses that other machines can reach and that Wherry has not added
	listening map[frontend]bool // without an address: on every address
}

// without returns h without the addresses that belong to the cluster: its DNS on lo, and the
// local address of the node's tunnel.
func (h host) without(cfg *Config) host {
	h.addresses = slices.DeleteFunc(slices.Clone(h.addresses), func(p netip.Prefix) bool {
		return within(cfg.ServiceCIDRs, p.Addr()) || within(cfg.PodCIDRs, p.Addr())
	})
	return h
}

func (h *host) local(a netip.Addr) bool {
	return slices.ContainsFunc(h.addresses, func(p netip.Prefix) bool { return p.Addr() == a })
}

func (h *host) listens(f frontend) bool {
	return h.listening[f] || h.listening[frontend{proto: f.proto, port: f.port}]
}

// broadcast reports whether a is the broadcast address or the network address of one of the
// node's networks.
func (h *host) broadcast(a netip.Addr) bool {
	if a == netip.AddrFrom4([4]byte{255, 255, 255, 255}) {
		return true
	}
	return slices.ContainsFunc(h.addresses, func(p netip.Prefix) bool {
		if !p.Contains(a) || a.Is6() || p.Bits() > 30 {
			return false
		}
		rest := uint32(1)<<(32-p.Bits()) - 1
		b := a.As4()
		n := binary.BigEndian.Uint32(b[:]) & rest
		return n == 0 || n == rest
	})
}

func (h *host) equal(o *host) bool {
	return slices.Equal(h.addresses, o.addresses) && maps.Equal(h.listening, o.listening)
}

const (
	// checkInterval is how often the listening programs of the host are checked.
	checkInterval = 2 * time.Second
	// release is how long a port remains reserved for the host after its program has ended, so
	// that no pod gets the connections of a daemon that is being restarted.
	release = 10 * time.Second
	// maxSockets limits how many lines of one socket table are read.
	maxSockets = 1 << 16
)

// observer reads the state of the host in a network namespace; an empty path means the caller's
// own.
type observer struct {
	ns     string
	links  *link.Handle
	diag   *netlink.Conn          // of NETLINK_SOCK_DIAG
	seen   map[frontend]time.Time // when a program last listened
	ignore func(frontend) bool    // the proxy's own ports
}

func newObserver(ns string, links *link.Handle) (*observer, error) {
	o := &observer{ns: ns, links: links, seen: make(map[frontend]time.Time)}
	err := netns.Do(ns, func() (err error) {
		o.diag, err = netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open sock_diag socket: %w", err)
	}
	return o, nil
}

func (o *observer) look() (host, error) {
	list, err := o.links.Addresses.List()
	if err != nil {
		return host{}, err
	}
	var h host
	for _, a := range list {
		if a.Label != link.ServiceLabel { // no program of the host has a port there
			h.addresses = append(h.addresses, a.Prefix)
		}
		if !a.HostScope && a.Prefix.Addr().IsGlobalUnicast() {
			h.own = append(h.own, a.Prefix.Addr())
		}
	}
	slices.SortFunc(h.addresses, netip.Prefix.Compare)
	h.addresses = slices.Compact(h.addresses)
	now := time.Now()
	see := func(f frontend) {
		if !o.ignore(f) {
			o.seen[f] = now
		}
	}
	if err = o.sockets(see); err != nil { // the kernel does not support sock_diag
		err = netns.Do(o.ns, func() error { return readSockets(see) })
	}
	if err != nil {
		return host{}, fmt.Errorf("look for programs that listen: %w", err)
	}
	maps.DeleteFunc(o.seen, func(_ frontend, last time.Time) bool { return now.Sub(last) > release })
	h.listening = make(map[frontend]bool, len(o.seen))
	for f := range o.seen {
		h.listening[f] = true
	}
	return h, nil
}

// The states of sockets that accept connections or datagrams from any peer.
const (
	listening   = 10 // TCP_LISTEN
	unconnected = 7  // TCP_CLOSE, of a UDP socket
)

// sockets calls yield for every port on which a program listens. A socket bound to "::" also
// counts as bound to all IPv4 addresses, which is Linux' default.
func (o *observer) sockets(yield func(frontend)) error {
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		for proto, state := range map[Protocol]int{TCP: listening, UDP: unconnected} {
			request := make([]byte, 56) // struct inet_diag_req_v2
			request[0] = family
			request[1] = byte(proto)
			binary.NativeEndian.PutUint32(request[4:], 1<<state)
			if err := o.diag.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
				return err
			}
			found, err := o.diag.Execute(netlink.Message{
				Header: netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}, Data: request,
			})
			if err != nil {
				return err
			}
			for _, m := range found {
				if len(m.Data) < 24 { // struct inet_diag_msg begins with family, state, ports and the address
					continue
				}
				b := m.Data[8:24]
				if family == unix.AF_INET {
					b = b[:4]
				}
				if f, ok := socketFrontend(proto, b, binary.BigEndian.Uint16(m.Data[4:])); ok {
					yield(f)
				}
			}
		}
	}
	return nil
}

// socketFrontend converts a socket's address and port to a frontend. A wildcard address counts for both
// families.
func socketFrontend(proto Protocol, address []byte, port uint16) (frontend, bool) {
	a, ok := netip.AddrFromSlice(address)
	a = a.Unmap()
	if a.IsUnspecified() {
		a = netip.Addr{}
	}
	return frontend{addr: a, proto: proto, port: port}, ok
}

// readSockets is the fallback for sockets that reads /proc/net of the thread's network namespace.
// It is slower, because the kernel walks all connections of the machine.
func readSockets(yield func(frontend)) error {
	for _, file := range []string{"tcp", "tcp6", "udp", "udp6"} {
		f, err := os.Open("/proc/thread-self/net/" + file)
		if errors.Is(err, fs.ErrNotExist) {
			continue // a kernel without IPv6
		} else if err != nil {
			return err
		}
		proto := TCP
		state := listening
		if strings.HasPrefix(file, "udp") {
			proto = UDP
			state = unconnected
		}
		lines := bufio.NewScanner(f)
		lines.Scan() // the heading
		for n := 0; n < maxSockets && lines.Scan(); n++ {
			fields := strings.Fields(lines.Text())
			if len(fields) < 4 || fields[3] != fmt.Sprintf("%02X", state) {
				continue
			}
			if at, ok := parseSocket(proto, fields[1]); ok {
				yield(at)
			}
		}
		if err := errors.Join(lines.Err(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// parseSocket parses ADDRESS:PORT in hexadecimal, where the address consists of 32-bit words in
// the machine's byte order.
func parseSocket(proto Protocol, text string) (frontend, bool) {
	address, port, _ := strings.Cut(text, ":")
	b, err := hex.DecodeString(address)
	if err != nil || len(b)%4 != 0 {
		return frontend{}, false
	}
	p, err := hex.DecodeString(port)
	if err != nil || len(p) != 2 {
		return frontend{}, false
	}
	for i := 0; i < len(b); i += 4 {
		binary.BigEndian.PutUint32(b[i:], binary.NativeEndian.Uint32(b[i:]))
	}
	return socketFrontend(proto, b, binary.BigEndian.Uint16(p))
}
