package replicalink

import (
	"errors"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
)

// stalledSocket returns a connection of the node to its own address. The other end reads nothing, so no FIN can be sent.
func (l *lab) stalledSocket(address netip.Addr) (client int) {
	open := func() (int, error) {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err == nil {
			l.t.Cleanup(func() { l.check(unix.Close(fd)) })
		}
		return fd, err
	}
	var server int
	l.check(netns.Do(l.node, func() (err error) {
		if server, err = open(); err == nil {
			client, err = open()
		}
		return err
	}))
	l.check(
		unix.SetsockoptInt(server, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<10),
		unix.SetsockoptInt(client, unix.SOL_SOCKET, unix.SO_SNDBUF, 128<<10),
		unix.Bind(server, &unix.SockaddrInet4{Addr: address.As4()}),
		unix.Listen(server, 1),
	)
	listening, err := unix.Getsockname(server)
	l.check(err)
	if err := unix.Connect(client, listening); !errors.Is(err, unix.EINTR) { // the write waits for an interrupted connect
		l.check(err)
	}
	_, err = unix.Write(client, make([]byte, 64<<10))
	l.check(err)
	return client
}

func TestClosingSocketsOfTheLinkAreDestroyed(t *testing.T) {
	l := newLab(t)
	lo, _, err := l.links.Find("lo")
	l.check(err, l.links.SetUp("lo"), l.links.Addresses.Add(link.Address{Link: lo.Index, Prefix: netip.PrefixFrom(Address("n1"), 32)}))
	closing := l.stalledSocket(Address("n1"))
	established := l.stalledSocket(Address("n1"))
	foreign := l.stalledSocket(netip.MustParseAddr("10.0.0.1"))
	expect := func(what string, fd int, want uint8) {
		t.Helper()
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		l.check(err)
		if info.State != want {
			t.Errorf("%s has the state %d, want %d", what, info.State, want)
		}
	}

	opened := l.start()
	l.check(unix.Shutdown(closing, unix.SHUT_WR), unix.Shutdown(foreign, unix.SHUT_WR), opened.Apply(t.Context(), twoVolumes(), cluster()))
	expect("the closing socket", closing, unix.BPF_TCP_CLOSE)
	expect("the established socket", established, unix.BPF_TCP_ESTABLISHED)
	l.check(unix.Shutdown(established, unix.SHUT_WR), opened.Remove(t.Context()))
	expect("the last volume's socket", established, unix.BPF_TCP_CLOSE)
	expect("another program's socket", foreign, unix.BPF_TCP_FIN_WAIT1)
}
