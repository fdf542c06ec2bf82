package nft

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// Type is the type of a component of a key or value.
type Type uint8

// The types.
const (
	TypeAddr   Type = iota + 1 // IPv4 address
	TypeAddr6                  // IPv6 address
	TypeProto                  // IP protocol
	TypePort                   // TCP, UDP or SCTP port
	TypeMark                   // 32 bits in the host's byte order: marks, indices
	TypeIfName                 // link name
	TypeMAC                    // Ethernet address
)

// Data is one or more components in the kernel's format, each padded to whole registers of four
// bytes. Concatenate them with +.
type Data string

// Addr returns an address as Data.
func Addr(a netip.Addr) Data {
	if a.Is4() {
		b := a.As4()
		return Data(b[:])
	}
	b := a.As16()
	return Data(b[:])
}

// Proto returns an IP protocol as Data.
func Proto(p uint8) Data { return Data([]byte{p, 0, 0, 0}) }

// Port returns a port as Data.
func Port(p uint16) Data { return Data([]byte{byte(p >> 8), byte(p), 0, 0}) }

// Mark returns a mark or index as Data.
func Mark(m uint32) Data { return Data(binary.NativeEndian.AppendUint32(nil, m)) }

// IfName returns a link name as Data.
func IfName(name string) Data {
	var b [ifNameSize]byte
	copy(b[:], name)
	return Data(b[:])
}

// MAC returns an Ethernet address as Data.
func MAC(a [6]byte) Data { return Data(a[:]) + "\x00\x00" }

// Endpoint returns an address and a port as Data.
func Endpoint(a netip.AddrPort) Data { return Addr(a.Addr()) + Port(a.Port()) }

const ifNameSize = 16

// size returns the number of bytes of a component without padding.
func (t Type) size() int {
	switch t {
	case TypeAddr, TypeMark:
		return 4
	case TypeAddr6, TypeIfName:
		return 16
	case TypeProto:
		return 1
	case TypePort:
		return 2
	case TypeMAC:
		return 6
	}
	return 0
}

func (t Type) padded() int { return (t.size() + 3) &^ 3 }

func (t Type) String() string {
	switch t {
	case TypeAddr:
		return "ipv4_addr"
	case TypeAddr6:
		return "ipv6_addr"
	case TypeProto:
		return "inet_proto"
	case TypePort:
		return "inet_service"
	case TypeMark:
		return "mark"
	case TypeIfName:
		return "ifname"
	case TypeMAC:
		return "ether_addr"
	}
	return fmt.Sprintf("type(%d)", uint8(t))
}

// text formats a component as nft does.
func (t Type) text(b Data) string {
	switch t {
	case TypeAddr, TypeAddr6:
		a, _ := netip.AddrFromSlice([]byte(b[:t.size()]))
		return a.String()
	case TypeMAC:
		return net.HardwareAddr(b[:t.size()]).String()
	case TypeProto:
		return protoText(b[0])
	case TypePort:
		return strconv.Itoa(int(b[0])<<8 | int(b[1]))
	case TypeMark:
		return strconv.FormatUint(uint64(binary.NativeEndian.Uint32([]byte(b[:4]))), 10)
	case TypeIfName:
		return strconv.Quote(strings.TrimRight(string(b), "\x00"))
	}
	return strconv.Quote(string(b))
}

func protoText(p byte) string {
	switch p {
	case 1:
		return "icmp"
	case 6:
		return "tcp"
	case 17:
		return "udp"
	case 58:
		return "ipv6-icmp"
	case 132:
		return "sctp"
	}
	return strconv.Itoa(int(p))
}

func width(types []Type) (n int) {
	for _, t := range types {
		n += t.padded()
	}
	return n
}

func typesText(types []Type) string {
	names := make([]string, len(types))
	for i, t := range types {
		names[i] = t.String()
	}
	return strings.Join(names, " . ")
}

func dataText(types []Type, d Data) string {
	parts := make([]string, 0, len(types))
	for _, t := range types {
		parts = append(parts, t.text(d[:t.padded()]))
		d = d[t.padded():]
	}
	return strings.Join(parts, " . ")
}

// exact returns d as a set of these types stores it: a single component is not padded.
func exact(types []Type, d Data) []byte {
	if len(types) == 1 {
		return []byte(d[:types[0].size()])
	}
	return []byte(d)
}
