package netns

import (
	"errors"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Dialer returns a dialer whose sockets are in the network namespace at path, which is as for Do. Unlike a dial within Do, it holds
// no thread while it waits for the peer. Addresses must be numeric.
func Dialer(path string) *net.Dialer {
	if path == "" {
		return &net.Dialer{}
	}
	return &net.Dialer{Control: func(_, _ string, conn syscall.RawConn) error {
		var failed error
		err := conn.Control(func(fd uintptr) {
			failed = Do(path, func() error { return replaceSocket(int(fd)) })
		})
		return errors.Join(err, failed)
	}}
}

// replaceSocket makes a descriptor refer to a new socket of the same kind, in the thread's namespace.
func replaceSocket(fd int) error {
	family, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return os.NewSyscallError("getsockopt", err)
	}
	kind, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil {
		return os.NewSyscallError("getsockopt", err)
	}
	socket, err := unix.Socket(family, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer unix.Close(socket)
	return os.NewSyscallError("dup3", unix.Dup3(socket, fd, unix.O_CLOEXEC))
}
