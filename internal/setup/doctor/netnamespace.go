package doctor

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// netNamespace reads the processes, sockets and routes of this network namespace from /proc.
type netNamespace struct{ files rootFS }

// processes returns the directories in /proc of the processes that share this network namespace, with their
// names.
func (n netNamespace) processes() map[string]string {
	out := map[string]string{}
	own := n.files.link("/proc/self/ns/net")
	for _, dir := range n.files.glob("/proc/[0-9]*") {
		if n.files.link(dir+"/ns/net") == own {
			out[dir] = strings.TrimSpace(n.files.read(dir + "/comm"))
		}
	}
	return out
}

// listener returns the program that listens on a port. With wildcard, only a socket for all addresses counts.
func (n netNamespace) listener(protocol string, port uint16, wildcard bool) (program string, found bool) {
	listening := map[string]string{"tcp": "0A", "udp": "07"}[protocol]
	for line := range strings.Lines(n.files.read("/proc/net/"+protocol) + n.files.read("/proc/net/"+protocol+"6")) {
		f := strings.Fields(line) // number, local address, remote address, state, …, inode
		if len(f) < 10 || f[3] != listening {
			continue
		}
		address, ok := strings.CutSuffix(f[1], fmt.Sprintf(":%04X", port))
		if !ok {
			continue
		}
		if allAddresses := strings.Trim(address, "0") == ""; wildcard && !allAddresses {
			continue
		}
		return n.socketOwner(f[9]), true
	}
	return "", false
}

// socketOwner returns the name of the process that has the socket with an inode number.
func (n netNamespace) socketOwner(inode string) string {
	for dir, name := range n.processes() {
		for _, fd := range n.files.glob(dir + "/fd/*") {
			if n.files.link(fd) == "socket:["+inode+"]" {
				return name
			}
		}
	}
	return unknownOwner
}

const unknownOwner = "the kernel or another program"

// isHidden reports whether a program runs whose sockets this process may not see. Within controld's unit, that is so for noded.
func (n netNamespace) isHidden(program string) bool {
	return slices.ContainsFunc(n.files.glob("/proc/[0-9]*"), func(dir string) bool {
		return strings.TrimSpace(n.files.read(dir+"/comm")) == program && n.files.link(dir+"/ns/net") == ""
	})
}

// route returns an IPv4 route that overlaps p, and its interface. It ignores default routes, and the
// halves of them that VPNs add.
func (n netNamespace) route(p netip.Prefix) (route netip.Prefix, link string) {
	for line := range strings.Lines(n.files.read("/proc/net/route")) {
		f := strings.Fields(line) // interface, destination, …, mask
		if len(f) < 8 {
			continue
		}
		destination, err := strconv.ParseUint(f[1], 16, 32)
		if err != nil {
			continue
		}
		mask, err := strconv.ParseUint(f[7], 16, 32)
		if err != nil {
			continue
		}
		to := netip.AddrFrom4([4]byte(binary.NativeEndian.AppendUint32(nil, uint32(destination))))
		route = netip.PrefixFrom(to, bits.OnesCount64(mask))
		if route.Bits() > 1 && route.Overlaps(p) {
			return route, f[0]
		}
	}
	return netip.Prefix{}, ""
}
