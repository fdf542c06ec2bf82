package link

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Connection is a tracked connection with its original and its translated destination.
type Connection struct {
	Protocol    uint8
	Source      netip.AddrPort
	Destination netip.AddrPort
	// Server is the address that answers: Destination, or what it was translated to.
	Server netip.AddrPort
}

// ForgetConnections deletes the connections for which drop returns true. It calls drop for
// every tracked connection, possibly more than once.
func (h *Handle) ForgetConnections(drop func(Connection) bool) error {
	var replies []netlink.IPTuple
	others := map[netlink.InetFamily]bool{} // the families in which connections of other protocols are to be deleted
	if err := h.deleteConnections(netlink.FAMILY_ALL, func(f *netlink.ConntrackFlow) bool {
		if !drop(connection(f)) {
			return false
		}
		if hasPorts(f) {
			replies = append(replies, f.Reverse)
		} else {
			others[netlink.InetFamily(f.FamilyType)] = true
		}
		// The library would delete a match by client and original destination, which may identify a new
		// connection by then, if the client has reused its port.
		return false
	}); err != nil {
		return fmt.Errorf("list connections: %w", err)
	}
	for family := range others {
		if err := h.deleteConnections(family, func(f *netlink.ConntrackFlow) bool {
			return !hasPorts(f) && drop(connection(f))
		}); err != nil {
			return fmt.Errorf("forget connections: %w", err)
		}
	}
	if len(replies) == 0 {
		return nil
	}
	socket, err := nl.GetNetlinkSocketAt(netns.NsHandle(h.ns.Fd()), netns.None(), unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	defer socket.Close()
	for _, reply := range replies {
		if err := forget(socket, reply); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("forget the connection from %v:%d to %v:%d: %w", reply.DstIP, reply.DstPort, reply.SrcIP, reply.SrcPort, err)
		}
	}
	return nil
}

// hasPorts reports whether the library has read a connection's ports. It does not read SCTP's ports or ICMP's identifiers.
func hasPorts(f *netlink.ConntrackFlow) bool {
	return f.Forward.Protocol == unix.IPPROTO_TCP || f.Forward.Protocol == unix.IPPROTO_UDP
}

func (h *Handle) deleteConnections(family netlink.InetFamily, match flowFilter) error {
	_, err := complete(func() (uint, error) { return h.nl.ConntrackDeleteFilters(netlink.ConntrackTable, family, match) })
	return err
}

type flowFilter func(*netlink.ConntrackFlow) bool

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (f flowFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool { return f(flow) }

// forget deletes the connection whose answers have these addresses and ports.
func forget(socket *nl.NetlinkSocket, reply netlink.IPTuple) error {
	request := nl.NewNetlinkRequest(int(netlink.ConntrackTable)<<8|nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK)
	request.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: socket}}
	request.AddData(&nl.Nfgenmsg{NfgenFamily: uint8(familyOf(addrOf(reply.SrcIP))), Version: nl.NFNETLINK_V0})
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, nil)
	addresses := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil)
	source, destination := nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	if addrOf(reply.SrcIP).Is6() {
		source, destination = nl.CTA_IP_V6_SRC, nl.CTA_IP_V6_DST
	}
	addresses.AddRtAttr(source, ipOf(addrOf(reply.SrcIP)))
	addresses.AddRtAttr(destination, ipOf(addrOf(reply.DstIP)))
	ports := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	ports.AddRtAttr(nl.CTA_PROTO_NUM, []byte{reply.Protocol})
	ports.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(reply.SrcPort))
	ports.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(reply.DstPort))
	request.AddData(tuple)
	_, err := request.Execute(unix.NETLINK_NETFILTER, 0)
	return err
}

func connection(flow *netlink.ConntrackFlow) Connection {
	at := func(ip net.IP, port uint16) netip.AddrPort { return netip.AddrPortFrom(addrOf(ip), port) }
	return Connection{
		Protocol:    flow.Forward.Protocol,
		Source:      at(flow.Forward.SrcIP, flow.Forward.SrcPort),
		Destination: at(flow.Forward.DstIP, flow.Forward.DstPort),
		Server:      at(flow.Reverse.SrcIP, flow.Reverse.SrcPort),
	}
}
