package link

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Connection is a tracked connection with its original and its translated destination. The ports are 0 if the protocol has none.
type Connection struct {
	Protocol    uint8
	Source      netip.AddrPort
	Destination netip.AddrPort
	// Server is the address that answers: Destination, or what it was translated to.
	Server netip.AddrPort
	// Client is the address that gets the answers: Source, or what it was masqueraded as.
	Client netip.AddrPort
}

// ForgetConnections deletes the connections for which drop returns true. It calls drop for
// every tracked connection, possibly more than once.
func (h *Handle) ForgetConnections(drop func(Connection) bool) error {
	socket, err := nl.GetNetlinkSocketAt(netns.NsHandle(h.ns.Fd()), netns.None(), unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	defer socket.Close()
	sockets := map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: socket}}
	request := func(operation, flags int, family uint8) *nl.NetlinkRequest {
		r := nl.NewNetlinkRequest(int(netlink.ConntrackTable)<<8|operation, flags)
		r.Sockets = sockets
		r.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
		return r
	}
	// The library's own listing holds the whole table in memory, and takes several times as long.
	dropped, err := complete(func() (list [][]byte, err error) {
		err = request(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, unix.AF_UNSPEC).ExecuteIter(unix.NETLINK_NETFILTER, 0, func(m []byte) bool {
			if len(m) > nl.SizeofNfgenmsg && drop(connection(m[nl.SizeofNfgenmsg:])) {
				list = append(list, slices.Clone(m))
			}
			return true
		})
		return list, err
	})
	if err != nil {
		return fmt.Errorf("list connections: %w", err)
	}
	for _, m := range dropped {
		// The addresses of the answers identify the connection. The client and the original destination may identify a
		// new connection by now, if the client has reused its port.
		r := request(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, m[0])
		attributes := m[nl.SizeofNfgenmsg:]
		r.AddData(nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, attribute(attributes, nl.CTA_TUPLE_REPLY)))
		if zone := attribute(attributes, nl.CTA_ZONE); zone != nil {
			r.AddData(nl.NewRtAttr(nl.CTA_ZONE, zone))
		}
		if _, err := r.Execute(unix.NETLINK_NETFILTER, 0); err != nil && !errors.Is(err, unix.ENOENT) {
			c := connection(attributes)
			return fmt.Errorf("forget the connection from %v to %v: %w", c.Source, c.Server, err)
		}
	}
	return nil
}

// connection parses the attributes of a conntrack entry.
func connection(attributes []byte) (c Connection) {
	c.Protocol, c.Source, c.Destination = tuple(attribute(attributes, nl.CTA_TUPLE_ORIG))
	_, c.Server, c.Client = tuple(attribute(attributes, nl.CTA_TUPLE_REPLY))
	return c
}

// tuple parses one direction of a connection.
func tuple(attributes []byte) (protocol uint8, source, destination netip.AddrPort) {
	addresses := attribute(attributes, nl.CTA_TUPLE_IP)
	ports := attribute(attributes, nl.CTA_TUPLE_PROTO)
	end := func(four, six, port uint16) netip.AddrPort {
		a, ok := netip.AddrFromSlice(attribute(addresses, four))
		if !ok {
			a, _ = netip.AddrFromSlice(attribute(addresses, six)) // an invalid address matches nothing
		}
		if number := attribute(ports, port); len(number) == 2 {
			return netip.AddrPortFrom(a, binary.BigEndian.Uint16(number))
		}
		return netip.AddrPortFrom(a, 0)
	}
	if number := attribute(ports, nl.CTA_PROTO_NUM); len(number) == 1 {
		protocol = number[0]
	}
	return protocol, end(nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC, nl.CTA_PROTO_SRC_PORT),
		end(nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST, nl.CTA_PROTO_DST_PORT)
}

// attribute returns the value of a netlink attribute in a list, or nil.
func attribute(list []byte, kind uint16) []byte {
	for len(list) >= unix.SizeofNlAttr {
		size := int(binary.NativeEndian.Uint16(list))
		if size < unix.SizeofNlAttr || size > len(list) {
			break
		}
		if binary.NativeEndian.Uint16(list[2:])&nl.NLA_TYPE_MASK == kind {
			return list[unix.SizeofNlAttr:size]
		}
		list = list[min((size+unix.NLA_ALIGNTO-1)&^(unix.NLA_ALIGNTO-1), len(list)):]
	}
	return nil
}
