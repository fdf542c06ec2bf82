package replicalink

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/link"
)

// device is the WireGuard device.
type device interface {
	// create creates the device if it does not exist.
	create() error
	state() (state, error)
	// identify sets the private key and the port.
	identify(private key) error
	// setPeer adds or changes a peer. A new peer is sent a handshake at once.
	setPeer(k key, p peer) error
	removePeer(k key) error
}

// state is the state of the device.
type state struct {
	public     key // zero until the device has a private key
	port       uint16
	peers      map[key]peer
	handshakes map[key]time.Time // of the peers that have completed a handshake
}

const (
	// keepalive is the interval of WireGuard's persistent keepalive, in seconds. It also makes the device begin a handshake
	// without waiting for data.
	keepalive = 25
	// callTimeout limits a call to the kernel.
	callTimeout = time.Minute
	// genericHeader is the size of struct genlmsghdr.
	genericHeader = 4
)

// wireGuard is the device in the kernel, which is configured by generic netlink.
type wireGuard struct {
	netNS string
	links *link.Handle
}

func (w wireGuard) create() error {
	err := w.links.AddWireGuard(name)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("%w: the kernel lacks the module wireguard; run `wherry doctor`", err)
	}
	return err
}

func (w wireGuard) state() (state, error) {
	answers, err := w.call(unix.WG_CMD_GET_DEVICE, netlink.Dump, func(*netlink.AttributeEncoder) {})
	if err != nil {
		return state{}, fmt.Errorf("read WireGuard device %s: %w", name, err)
	}
	s := state{peers: map[key]peer{}, handshakes: map[key]time.Time{}}
	for _, a := range answers {
		for a.Next() {
			switch a.Type() {
			case unix.WGDEVICE_A_PUBLIC_KEY:
				copy(s.public[:], a.Bytes())
			case unix.WGDEVICE_A_LISTEN_PORT:
				s.port = a.Uint16()
			case unix.WGDEVICE_A_PEERS:
				eachEntry(a, s.readPeer)
			}
		}
		if err := a.Err(); err != nil {
			return state{}, fmt.Errorf("read WireGuard device %s: %w", name, err)
		}
	}
	return s, nil
}

// eachEntry calls read for the entries of a list. Errors are left in a.
func eachEntry(a *netlink.AttributeDecoder, read func(*netlink.AttributeDecoder)) {
	a.Nested(func(list *netlink.AttributeDecoder) error {
		for list.Next() {
			list.Nested(func(entry *netlink.AttributeDecoder) error {
				read(entry)
				return nil
			})
		}
		return nil
	})
}

// readPeer reads a peer. The kernel sends the key first, and may continue a peer in the next message.
func (s *state) readPeer(a *netlink.AttributeDecoder) {
	var k key
	var p peer
	for a.Next() {
		switch a.Type() {
		case unix.WGPEER_A_PUBLIC_KEY:
			copy(k[:], a.Bytes())
			p = s.peers[k]
		case unix.WGPEER_A_ENDPOINT:
			p.endpoint = parseSockaddr(a.Bytes())
		case unix.WGPEER_A_LAST_HANDSHAKE_TIME:
			if b := a.Bytes(); len(b) >= 8 && binary.NativeEndian.Uint64(b) != 0 {
				s.handshakes[k] = time.Unix(int64(binary.NativeEndian.Uint64(b)), 0)
			}
		case unix.WGPEER_A_ALLOWEDIPS:
			eachEntry(a, p.readAllowed)
		}
	}
	slices.SortFunc(p.allowed, netip.Addr.Compare)
	s.peers[k] = p
}

func (p *peer) readAllowed(a *netlink.AttributeDecoder) {
	for a.Next() {
		if a.Type() == unix.WGALLOWEDIP_A_IPADDR {
			address, _ := netip.AddrFromSlice(a.Bytes()) // an invalid address differs from all wanted addresses
			p.allowed = append(p.allowed, address)
		}
	}
}

func (w wireGuard) identify(private key) error {
	_, err := w.call(unix.WG_CMD_SET_DEVICE, netlink.Acknowledge, func(a *netlink.AttributeEncoder) {
		a.Bytes(unix.WGDEVICE_A_PRIVATE_KEY, private[:])
		a.Uint16(unix.WGDEVICE_A_LISTEN_PORT, Port)
	})
	if err != nil {
		return fmt.Errorf("set the key and the port of WireGuard device %s: %w", name, err)
	}
	return nil
}

func (w wireGuard) setPeer(k key, p peer) error {
	return w.changePeer(k, func(a *netlink.AttributeEncoder) {
		a.Uint32(unix.WGPEER_A_FLAGS, unix.WGPEER_F_REPLACE_ALLOWEDIPS)
		a.Uint16(unix.WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL, keepalive)
		if p.endpoint.IsValid() {
			a.Bytes(unix.WGPEER_A_ENDPOINT, sockaddr(p.endpoint))
		}
		addList(a, unix.WGPEER_A_ALLOWEDIPS, p.allowed, func(entry *netlink.AttributeEncoder, address netip.Addr) {
			entry.Uint16(unix.WGALLOWEDIP_A_FAMILY, unix.AF_INET)
			entry.Bytes(unix.WGALLOWEDIP_A_IPADDR, address.AsSlice())
			entry.Uint8(unix.WGALLOWEDIP_A_CIDR_MASK, 32)
		})
	})
}

func (w wireGuard) removePeer(k key) error {
	return w.changePeer(k, func(a *netlink.AttributeEncoder) { a.Uint32(unix.WGPEER_A_FLAGS, unix.WGPEER_F_REMOVE_ME) })
}

func (w wireGuard) changePeer(k key, change func(*netlink.AttributeEncoder)) error {
	_, err := w.call(unix.WG_CMD_SET_DEVICE, netlink.Acknowledge, func(a *netlink.AttributeEncoder) {
		addList(a, unix.WGDEVICE_A_PEERS, []key{k}, func(entry *netlink.AttributeEncoder, k key) {
			entry.Bytes(unix.WGPEER_A_PUBLIC_KEY, k[:])
			change(entry)
		})
	})
	if err != nil {
		return fmt.Errorf("change peer %v of WireGuard device %s: %w", k, name, err)
	}
	return nil
}

func addList[T any](a *netlink.AttributeEncoder, attribute uint16, items []T, write func(*netlink.AttributeEncoder, T)) {
	a.Nested(attribute, func(list *netlink.AttributeEncoder) error {
		for _, item := range items {
			list.Nested(0, func(entry *netlink.AttributeEncoder) error {
				write(entry, item)
				return nil
			})
		}
		return nil
	})
}

// call sends a command for the device, and returns the attributes of each answer.
func (w wireGuard) call(
	command uint8, flags netlink.HeaderFlags, write func(*netlink.AttributeEncoder),
) (answers []*netlink.AttributeDecoder, err error) {
	ns, err := os.Open(cmp.Or(w.netNS, "/proc/thread-self/ns/net"))
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	conn, err := netlink.Dial(unix.NETLINK_GENERIC, &netlink.Config{NetNS: int(ns.Fd())})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return nil, err
	}
	family, err := findFamily(conn, unix.WG_GENL_NAME)
	if err != nil {
		return nil, err
	}
	request := netlink.NewAttributeEncoder()
	request.String(unix.WGDEVICE_A_IFNAME, name)
	write(request)
	return execute(conn, family, command, flags, request)
}

// findFamily returns the number of a family of generic netlink.
func findFamily(conn *netlink.Conn, family string) (uint16, error) {
	request := netlink.NewAttributeEncoder()
	request.String(unix.CTRL_ATTR_FAMILY_NAME, family)
	answers, err := execute(conn, unix.GENL_ID_CTRL, unix.CTRL_CMD_GETFAMILY, 0, request)
	if err != nil {
		return 0, fmt.Errorf("find the netlink family %s: %w", family, err)
	}
	for _, a := range answers {
		for a.Next() {
			if a.Type() == unix.CTRL_ATTR_FAMILY_ID {
				return a.Uint16(), nil
			}
		}
	}
	return 0, fmt.Errorf("the netlink family %s has no number", family)
}

func execute(
	conn *netlink.Conn, family uint16, command uint8, flags netlink.HeaderFlags, request *netlink.AttributeEncoder,
) (answers []*netlink.AttributeDecoder, err error) {
	attributes, err := request.Encode()
	if err != nil {
		return nil, err
	}
	messages, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: netlink.HeaderType(family), Flags: netlink.Request | flags},
		Data:   append([]byte{command, unix.WG_GENL_VERSION, 0, 0}, attributes...),
	})
	if err != nil {
		return nil, err
	}
	for _, m := range messages {
		if m.Header.Type != netlink.HeaderType(family) || len(m.Data) < genericHeader { // an acknowledgement
			continue
		}
		a, err := netlink.NewAttributeDecoder(m.Data[genericHeader:])
		if err != nil {
			return nil, err
		}
		answers = append(answers, a)
	}
	return answers, nil
}

// sockaddr returns a struct sockaddr_in or sockaddr_in6.
func sockaddr(a netip.AddrPort) []byte {
	b := make([]byte, unix.SizeofSockaddrInet6)
	binary.BigEndian.PutUint16(b[2:], a.Port())
	if a.Addr().Is4() {
		binary.NativeEndian.PutUint16(b, unix.AF_INET)
		copy(b[4:], a.Addr().AsSlice())
		return b[:unix.SizeofSockaddrInet4]
	}
	binary.NativeEndian.PutUint16(b, unix.AF_INET6)
	copy(b[8:], a.Addr().AsSlice())
	return b
}

func parseSockaddr(b []byte) netip.AddrPort {
	switch len(b) {
	case unix.SizeofSockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(b[4:8])), binary.BigEndian.Uint16(b[2:]))
	case unix.SizeofSockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16([16]byte(b[8:24])), binary.BigEndian.Uint16(b[2:]))
	}
	return netip.AddrPort{}
}
