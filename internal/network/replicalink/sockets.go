package replicalink

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
)

const (
	// closingStates are the states in which a socket waits for the peer to acknowledge its FIN.
	closingStates = 1<<unix.BPF_TCP_FIN_WAIT1 | 1<<unix.BPF_TCP_CLOSING | 1<<unix.BPF_TCP_LAST_ACK
	// socketIDSize is the size of struct inet_diag_sockid, which begins with both ports and the source address.
	socketIDSize = 48
)

// resetClosing destroys the closing sockets at the node's address on the link. Linux stops the timers of a kernel socket when the
// socket is closed. So a socket of DRBD whose FIN is lost stays until a reboot, with its unsent data, and counts against
// tcp_max_orphans. Above that limit, the kernel resets the connections that other programs close.
//
// Errors are ignored: the link works without this, and some kernels cannot destroy sockets.
func (l *Link) resetClosing() {
	if l.last.own.IsValid() {
		_ = netns.Do(l.netNS, func() error { return destroyClosing(l.last.own) })
	}
}

func destroyClosing(source netip.Addr) error {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return err
	}
	call := func(command netlink.HeaderType, flags netlink.HeaderFlags, id []byte) ([]netlink.Message, error) {
		request := binary.NativeEndian.AppendUint32([]byte{unix.AF_INET, unix.IPPROTO_TCP, 0, 0}, closingStates) // inet_diag_req_v2
		header := netlink.Header{Type: command, Flags: netlink.Request | flags}
		return conn.Execute(netlink.Message{Header: header, Data: append(request, id...)})
	}
	sockets, err := call(unix.SOCK_DIAG_BY_FAMILY, netlink.Dump, make([]byte, socketIDSize))
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range sockets {
		if len(m.Data) < 4+socketIDSize { // the ID follows the first four bytes of struct inet_diag_msg
			continue
		}
		if id := m.Data[4 : 4+socketIDSize]; netip.AddrFrom4([4]byte(id[4:8])) == source {
			_, err := call(unix.SOCK_DESTROY, netlink.Acknowledge, id)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
