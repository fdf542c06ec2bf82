// Package link changes links, addresses, routes, neighbours, connection tracking and sysctls of
// the node. It uses netlink directly and starts no programs. A Handle belongs to one network
// namespace and may be used from any goroutine and thread.
//
// All operations are idempotent: adding what exists and deleting what does not exist succeed.
package link

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Handle is a connection to the kernel's network state in one namespace. Its tables work until Close.
type Handle struct {
	Addresses  AddressTable
	Routes     RouteTable
	Rules      RuleTable
	Neighbours NeighbourTable
	Forwards   ForwardTable

	nl *netlink.Handle
	ns *os.File // the namespace, held open
}

// Open opens a Handle in the network namespace at path (a pin or /proc/PID/ns/net); an empty path
// means the caller's own. The Handle keeps the namespace alive until Close.
func Open(path string) (*Handle, error) {
	if path == "" {
		path = "/proc/thread-self/ns/net"
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
	}
	f, err := os.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	h, err := netlink.NewHandleAt(netns.NsHandle(f.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("open netlink in %s: %w", path, err)
	}
	return &Handle{
		Addresses:  AddressTable{nl: h},
		Routes:     RouteTable{nl: h, ns: f},
		Rules:      RuleTable{nl: h},
		Neighbours: NeighbourTable{nl: h},
		Forwards:   ForwardTable{nl: h},
		nl:         h,
		ns:         f,
	}, nil
}

// Close closes the sockets and releases the namespace.
func (h *Handle) Close() error {
	h.nl.Close()
	return h.ns.Close()
}

// setns moves the calling thread into the handle's namespace.
func (h *Handle) setns() error { return unix.Setns(int(h.ns.Fd()), unix.CLONE_NEWNET) }

// within runs fn on a locked thread inside the handle's namespace.
func (h *Handle) within(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked if the thread cannot return to its namespace
		back, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			defer unix.Close(back)
			if err = h.setns(); err == nil {
				err = fn()
			}
			if unix.Setns(back, unix.CLONE_NEWNET) == nil {
				runtime.UnlockOSThread()
			}
		}
		done <- err
	}()
	return <-done
}

// listings is the maximum number of times that complete reads a listing.
const listings = 100

// complete calls list again while the kernel reports that objects changed during the listing. In
// that case, the result can lack objects that existed all the time.
func complete[T any](list func() (T, error)) (T, error) {
	for range listings - 1 {
		if all, err := list(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
	return list()
}

// exists and gone report whether err means that an object already exists, or does not exist.
func exists(err error) bool { return errors.Is(err, unix.EEXIST) }

func gone(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH) ||
		errors.Is(err, unix.EADDRNOTAVAIL) || errors.As(err, &notFound)
}

func familyOf(a netip.Addr) int {
	if a.Is6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

func ipOf(a netip.Addr) net.IP {
	if !a.IsValid() {
		return nil
	}
	return a.AsSlice()
}

func ipNet(p netip.Prefix) *net.IPNet {
	if !p.IsValid() {
		return nil
	}
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	ones, bits := n.Mask.Size()
	a := addrOf(n.IP)
	if a.Is4() && bits == 128 {
		ones -= 96
	}
	return netip.PrefixFrom(a, ones)
}
