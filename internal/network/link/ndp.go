package link

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// Numbers of neighbour discovery (RFC 4861).
const (
	solicitation, advertisement = 135, 136 // types of ICMPv6
	sourceMAC, targetMAC        = 1, 2     // types of options
	flagOverride                = 0x20
	// onLink is the hop limit of packets that no router has forwarded.
	onLink  = 255
	ndpSize = 24 // without options
)

// openNDP opens the socket. The kernel adds the IPv6 header and the checksum to its packets.
func (c *ARPConn) openNDP(name string) error {
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_ICMPV6)
	if err != nil {
		return err
	}
	c.file = os.NewFile(uintptr(fd), "ndp")
	return errors.Join(unix.BindToDevice(fd, name),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, onLink),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_RECVHOPLIMIT, 1))
}

// group returns the all-nodes multicast group for Broadcast, and otherwise the target's
// solicited-node group.
func (c *ARPConn) group(target netip.Addr, to MAC) *unix.SockaddrInet6 {
	a := &unix.SockaddrInet6{Addr: netip.IPv6LinkLocalAllNodes().As16(), ZoneId: uint32(c.Link)}
	if t := target.As16(); to != Broadcast {
		copy(a.Addr[11:], []byte{1, 0xff, t[13], t[14], t[15]})
	}
	return a
}

// ndpBytes returns an unsolicited advertisement for an announcement, and otherwise a solicitation.
func (p ARP) ndpBytes() []byte {
	b := []byte{solicitation, 7: 0}
	option := byte(sourceMAC)
	if p.Sender == p.Target {
		b[0] = advertisement
		b[4] = flagOverride
		option = targetMAC
	}
	return append(append(append(b, p.Target.AsSlice()...), option, 1), p.SenderMAC[:]...)
}

// parseNDP returns a solicitation as a probe and an advertisement as a reply. It ignores packets without the
// sender's Ethernet address, and packets from other networks.
func parseNDP(b, control []byte) (p ARP, ok bool) {
	if !sentOnLink(control) || len(b) < ndpSize {
		return p, false
	}
	if b[0] != solicitation && b[0] != advertisement {
		return p, false
	}
	p = ARP{Reply: b[0] == advertisement, Sender: netip.IPv6Unspecified(), Target: netip.AddrFrom16([16]byte(b[8:]))}
	if p.Reply {
		p.Sender = p.Target
	}
	for o := b[ndpSize:]; len(o) >= 8 && o[1] > 0; o = o[min(len(o), 8*int(o[1])):] {
		if o[0] == sourceMAC || o[0] == targetMAC {
			p.SenderMAC = MAC(o[2:])
			return p, true
		}
	}
	return p, false
}

// sentOnLink reports whether the hop limit in a packet's control message shows that no router has forwarded the packet.
func sentOnLink(control []byte) bool {
	hops, err := unix.ParseSocketControlMessage(control)
	if err != nil || len(hops) != 1 {
		return false
	}
	return len(hops[0].Data) >= 4 && binary.NativeEndian.Uint32(hops[0].Data) == onLink
}
