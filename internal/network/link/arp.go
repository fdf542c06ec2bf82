package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// MAC is an Ethernet address.
type MAC [6]byte

// Broadcast is the Ethernet address of all machines.
var Broadcast = MAC{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// ARP is an ARP packet for IPv4 over Ethernet (RFC 826), or its equivalent for IPv6.
type ARP struct {
	Reply bool
	// Sender is the address that the sender claims to have: 0.0.0.0 in a probe, and the same as
	// Target in an announcement (RFC 5227).
	Sender    netip.Addr
	SenderMAC MAC
	Target    netip.Addr
	TargetMAC MAC
}

// arpHeader is the beginning of every packet: Ethernet, IPv4 and the lengths of their addresses.
var arpHeader = [6]byte{0, 1, 8, 0, 6, 4}

const arpSize = 28

func (p ARP) bytes() []byte {
	operation := uint16(1)
	if p.Reply {
		operation = 2
	}
	sender := p.Sender.As4()
	target := p.Target.As4()
	b := binary.BigEndian.AppendUint16(arpHeader[:], operation)
	b = append(append(b, p.SenderMAC[:]...), sender[:]...)
	return append(append(b, p.TargetMAC[:]...), target[:]...)
}

func parseARP(b []byte) (p ARP, ok bool) {
	if len(b) < arpSize || [6]byte(b) != arpHeader {
		return p, false
	}
	return ARP{
		Reply: b[7] == 2, SenderMAC: MAC(b[8:]), Sender: netip.AddrFrom4([4]byte(b[14:])),
		TargetMAC: MAC(b[18:]), Target: netip.AddrFrom4([4]byte(b[24:])),
	}, true
}

// ARPConn sends and receives ARP packets on one link.
type ARPConn struct {
	// MAC and Link are the link's address and index.
	MAC  MAC
	Link int
	ndp  bool
	file *os.File
	raw  syscall.RawConn
}

// ListenARP opens the link that has the given address; for an IPv6 address, the packets are those of neighbour
// discovery. For IPv4, it returns an error if the kernel does not answer ARP
// requests on that link for all addresses of the machine.
func (h *Handle) ListenARP(address netip.Addr) (*ARPConn, error) {
	list, err := h.Addresses.List()
	if err != nil {
		return nil, err
	}
	for _, a := range list {
		if a.Prefix.Addr() == address {
			return h.listenARP(a.Link, address.Is6())
		}
	}
	return nil, fmt.Errorf("listen for ARP: no link has the address %v", address)
}

func (h *Handle) listenARP(index int, ndp bool) (*ARPConn, error) {
	on, err := h.nl.LinkByIndex(index)
	if err != nil {
		return nil, fmt.Errorf("listen for ARP: %w", err)
	}
	for _, of := range []string{"all", on.Attrs().Name} {
		name := "net/ipv4/conf/" + of + "/arp_ignore"
		if value, err := h.Sysctl(name); err != nil {
			return nil, err
		} else if value != "0" && !ndp {
			return nil, fmt.Errorf("the kernel does not answer ARP requests for addresses of other links, since %s is %s: set it to 0",
				name, value)
		}
	}
	c := &ARPConn{Link: index, ndp: ndp}
	if copy(c.MAC[:], on.Attrs().HardwareAddr) != len(c.MAC) {
		return nil, fmt.Errorf("listen for ARP: %s is not an Ethernet link", on.Attrs().Name)
	}
	err = h.within(func() error {
		if ndp {
			return c.openNDP(on.Attrs().Name)
		}
		// Without a protocol, the socket receives nothing before it is bound to the link.
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		c.file = os.NewFile(uintptr(fd), "arp")
		return unix.Bind(fd, c.to(MAC{}))
	})
	if err == nil {
		c.raw, err = c.file.SyscallConn()
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("listen for ARP on %s: %w", on.Attrs().Name, err)
	}
	return c, nil
}

func (c *ARPConn) to(mac MAC) *unix.SockaddrLinklayer {
	const arp = unix.ETH_P_ARP>>8 | unix.ETH_P_ARP&0xff<<8 // in network byte order
	a := &unix.SockaddrLinklayer{Protocol: arp, Ifindex: c.Link, Halen: uint8(len(mac))}
	copy(a.Addr[:], mac[:])
	return a
}

// Close closes the socket.
func (c *ARPConn) Close() error {
	if c.file == nil {
		return nil
	}
	return c.file.Close()
}

// Receive passes packets to handle for the duration d, and then drains the socket. However late the caller is scheduled, it has
// therefore seen every answer that came in time to a request sent before the call. Receive stops at the first error of handle.
// If ctx ends, it returns ctx.Err() at once and must not be called again.
func (c *ARPConn) Receive(ctx context.Context, d time.Duration, handle func(ARP) error) error {
	if err := c.file.SetReadDeadline(time.Now().Add(d)); err != nil {
		return fmt.Errorf("receive ARP: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { _ = c.file.SetReadDeadline(time.Now()) }) // fails only if the socket is closed
	defer stop()
	for {
		var failure error
		err := c.raw.Read(func(fd uintptr) bool {
			failure = c.handleNext(fd, handle)
			return !errors.Is(failure, errNoPacket) // false makes Read wait for a packet and call again
		})
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, os.ErrDeadlineExceeded):
			return c.Drain(handle)
		case err != nil:
			return fmt.Errorf("receive ARP: %w", err)
		case failure != nil:
			return failure
		}
	}
}

// maxDrain limits the packets of one Drain, so that a flood cannot hold up the caller. A socket's buffer holds fewer.
const maxDrain = 10_000

// Drain passes the packets that have already arrived to handle. It stops at the first error of handle.
func (c *ARPConn) Drain(handle func(ARP) error) error {
	for range maxDrain {
		var failure error
		if err := c.raw.Control(func(fd uintptr) { failure = c.handleNext(fd, handle) }); err != nil {
			return fmt.Errorf("receive ARP: %w", err)
		}
		if errors.Is(failure, errNoPacket) {
			return nil
		} else if failure != nil {
			return failure
		}
	}
	return nil
}

var errNoPacket = errors.New("no packet has arrived")

// handleNext reads one packet without waiting, and passes it to handle if it is valid.
func (c *ARPConn) handleNext(fd uintptr, handle func(ARP) error) error {
	b := make([]byte, 128)
	control := make([]byte, 64)
	n, controlSize, _, _, err := unix.Recvmsg(int(fd), b, control, 0)
	if errors.Is(err, unix.EAGAIN) {
		return errNoPacket
	} else if err != nil {
		return fmt.Errorf("receive ARP: %w", err)
	}
	p, ok := parseARP(b[:n])
	if c.ndp {
		p, ok = parseNDP(b[:n], control[:controlSize])
	}
	if !ok {
		return nil
	}
	return handle(p)
}

// Send sends a packet to one machine, or to all with Broadcast. It never waits.
func (c *ARPConn) Send(p ARP, to MAC) error {
	packet, address := c.encode(p, to)
	err := io.ErrClosedPipe
	if werr := c.raw.Control(func(fd uintptr) { err = unix.Sendto(int(fd), packet, 0, address) }); werr != nil {
		err = werr
	}
	if err != nil {
		return fmt.Errorf("send ARP: %w", err)
	}
	return nil
}

func (c *ARPConn) encode(p ARP, to MAC) ([]byte, unix.Sockaddr) {
	if c.ndp {
		return p.ndpBytes(), c.group(p.Target, to)
	}
	return p.bytes(), c.to(to)
}
