package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// resolverPort is where the sockets of ListenResolver really listen, outside the kernel's range of ephemeral ports. The port stays the
// same over a restart of noded, because the tracked connection of a client such as nginx keeps leading to it.
const resolverPort = 61053

// ResolverAddress returns the address at which the containers of Docker find their DNS server.
func ResolverAddress() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 11}) }

// ListenResolver opens the sockets that get the packets for port 53 of ResolverAddress in a pod's network namespace. A rule there leads
// the packets to another port, so that the pod's programs can still bind port 53 of all addresses.
func ListenResolver(ctx context.Context, namespace string) (udp *net.UDPConn, tcp *net.TCPListener, err error) {
	if namespace == "" { // which would mean the node's
		return nil, nil, errors.New("open the container's DNS server: the pod has no network namespace")
	}
	err = netns.Do(namespace, func() (err error) {
		udp, tcp, err = listenBoth(resolverPort)
		if errors.Is(err, unix.EADDRINUSE) { // a program has taken the port while noded was not running
			udp, tcp, err = listenBoth(0)
		}
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("open the container's DNS server: %w", err)
	}
	table := resolverTable(udp.LocalAddr().(*net.UDPAddr).Port, tcp.Addr().(*net.TCPAddr).Port)
	rules, err := nft.Open(namespace)
	if err == nil {
		err = errors.Join(rules.Commit(ctx, nft.Diff(nil, table)), rules.Close())
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("redirect the container's DNS queries: %w", err), udp.Close(), tcp.Close())
	}
	return udp, tcp, nil
}

func listenBoth(port uint16) (*net.UDPConn, *net.TCPListener, error) {
	at := netip.AddrPortFrom(ResolverAddress(), port)
	udp, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return nil, nil, err
	}
	tcp, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, nil, errors.Join(err, udp.Close())
	}
	return udp, tcp, nil
}

func resolverTable(udpPort, tcpPort int) *nft.Table {
	socket := func(protocol uint8, port int) nft.Element {
		return nft.Element{
			Key:   nft.Addr(ResolverAddress()) + nft.Proto(protocol) + nft.Port(dnsPort),
			Value: nft.Endpoint(netip.AddrPortFrom(ResolverAddress(), uint16(port))),
		}
	}
	return &nft.Table{
		Family: nft.IPv4,
		Name:   "wherry-dns",
		Sets: []nft.Set{{
			Name:     "sockets",
			Key:      []nft.Type{nft.TypeAddr, nft.TypeProto, nft.TypePort},
			Value:    []nft.Type{nft.TypeAddr, nft.TypePort},
			Elements: []nft.Element{socket(protoUDP, udpPort), socket(protoTCP, tcpPort)},
		}},
		Chains: []nft.Chain{{
			Name:  "output",
			Hook:  &nft.Hook{Type: "nat", At: nft.Output, Priority: nft.PriorityDNAT},
			Rules: []nft.Rule{{nft.TranslateTo("sockets", nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)}},
		}},
	}
}
