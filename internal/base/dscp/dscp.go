// Package dscp marks connections by the differentiated services code point in their IP headers (RFC 2474). Unlike a firewall mark, a
// code point reaches other nodes, and needs no privilege.
package dscp

import (
	"cmp"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Anonymous marks the connections of ingressd to an address that a tenant has chosen. Such an address may be a published port of a pod,
// so NetworkPolicies do not admit these connections as ingressd's. The value is from the pool for local use (RFC 2474, section 6).
const Anonymous = 0b000111

// MarkAnonymous gives a socket the code point Anonymous. The network is "tcp4" or "tcp6", as in the Control function of a net.Dialer.
func MarkAnonymous(network string, socket syscall.RawConn) error {
	const trafficClass = Anonymous << 2 // the last two bits are for congestion notification
	var failed error
	err := socket.Control(func(fd uintptr) {
		if network == "tcp6" {
			failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_TCLASS, trafficClass)
		} else {
			failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TOS, trafficClass)
		}
	})
	return cmp.Or(err, os.NewSyscallError("set the DSCP", failed))
}
