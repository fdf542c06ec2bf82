package link

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// hopLimit returns the control message with which the kernel reports a packet's hop limit.
func hopLimit(t testing.TB, hops uint32) []byte {
	header := unix.Cmsghdr{Level: unix.IPPROTO_IPV6, Type: unix.IPV6_HOPLIMIT}
	header.SetLen(unix.CmsgLen(4))
	control := make([]byte, unix.CmsgSpace(4))
	_, err := binary.Encode(control, binary.NativeEndian, header)
	ok(t, err)
	binary.NativeEndian.PutUint32(control[unix.CmsgLen(0):], hops)
	return control
}

// FuzzNeighbourPackets parses what any machine of the link can send to a node that announces an address.
func FuzzNeighbourPackets(f *testing.F) {
	mac := MAC{2, 0, 0, 0, 0, 1}
	v4 := netip.MustParseAddr("192.0.2.1")
	v6 := netip.MustParseAddr("2001:db8::1")
	fromLink := hopLimit(f, onLink)
	routed := hopLimit(f, onLink-1)
	reply := ARP{Reply: true, Sender: v4, SenderMAC: mac, Target: v4}
	if got, _ := parseARP(reply.bytes()); got != reply {
		f.Errorf("got %+v, want %+v", got, reply)
	}
	advertised := ARP{Reply: true, Sender: v6, SenderMAC: mac, Target: v6}
	if got, _ := parseNDP(advertised.ndpBytes(), fromLink); got != advertised {
		f.Errorf("got %+v, want %+v", got, advertised)
	}
	f.Add(reply.bytes())
	f.Add(advertised.ndpBytes())
	const unknownOption = 99
	for _, length := range []byte{0, 1, 255} {
		f.Add(slices.Insert(advertised.ndpBytes(), ndpSize, unknownOption, length, 0, 0, 0, 0, 0, 0))
	}

	f.Fuzz(func(t *testing.T, packet []byte) {
		cost.Bound(t, func() {
			if p, valid := parseARP(packet); valid && (!p.Sender.Is4() || !p.Target.Is4()) {
				t.Errorf("%x gives %+v, want IPv4 addresses", packet, p)
			}
			if p, valid := parseNDP(packet, fromLink); valid && (!p.Sender.Is6() || !p.Target.Is6()) {
				t.Errorf("%x gives %+v, want IPv6 addresses", packet, p)
			}
			if p, valid := parseNDP(packet, routed); valid {
				t.Errorf("%x gives %+v, although a router has forwarded it", packet, p)
			}
		})
	})
}
