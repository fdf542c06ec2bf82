package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Rule is a routing rule, as far as Wherry reads it.
type Rule struct {
	Priority    int
	Destination netip.Prefix // invalid: all destinations
	Table       int
	Protocol    uint8 // the program that created the rule
}

// CatchAllBits is the longest prefix of a route for all traffic. OpenVPN overrides the default route with two halves.
const CatchAllBits = 1

// RuleTable has the routing rules of a namespace.
type RuleTable struct{ nl *netlink.Handle }

// List returns the rules of a family, AF_INET or AF_INET6, in the order in which the kernel tries them.
func (t RuleTable) List(family int) ([]Rule, error) {
	list, err := complete(func() ([]netlink.Rule, error) { return t.nl.RuleList(family) })
	if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil // the kernel lacks the family, or policy routing
	} else if err != nil {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}
	var out []Rule
	for _, r := range list {
		out = append(out, Rule{Priority: r.Priority, Destination: prefixOf(r.Dst), Table: r.Table, Protocol: r.Protocol})
	}
	return out, nil
}

// Add adds a rule for a destination. The rule ignores its table's routes for all traffic.
func (t RuleTable) Add(r Rule) error {
	if err := t.nl.RuleAdd(ruleMessage(r)); err != nil && !exists(err) {
		return fmt.Errorf("add routing rule for %v: %w", r.Destination, err)
	}
	return nil
}

// Delete deletes a rule that Add has added.
func (t RuleTable) Delete(r Rule) error {
	if err := t.nl.RuleDel(ruleMessage(r)); err != nil && !gone(err) {
		return fmt.Errorf("delete routing rule for %v: %w", r.Destination, err)
	}
	return nil
}

func ruleMessage(r Rule) *netlink.Rule {
	m := netlink.NewRule()
	m.Priority = r.Priority
	m.Dst = ipNet(r.Destination)
	m.Table = r.Table
	m.Protocol = r.Protocol
	m.SuppressPrefixlen = CatchAllBits
	return m
}

// WatchRouting runs until ctx ends, and calls changed when a routing rule or an IPv4 setting of all links, such as ip_forward, has
// changed. If reports are lost, WatchRouting fails.
func (h *Handle) WatchRouting(ctx context.Context, changed func()) error {
	const groups = 1<<(unix.RTNLGRP_IPV4_RULE-1) | 1<<(unix.RTNLGRP_IPV6_RULE-1) | 1<<(unix.RTNLGRP_IPV4_NETCONF-1)
	var fd int
	err := h.within(func() (err error) {
		fd, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
		return err
	})
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "netlink")
	defer socket.Close()
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		return fmt.Errorf("subscribe to changes of routing rules: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { socket.Close() })
	defer stop()
	for buf := make([]byte, 4096); ; {
		n, err := socket.Read(buf)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return fmt.Errorf("wait for changes of routing rules: %w", err)
		}
		messages, err := syscall.ParseNetlinkMessage(buf[:n])
		if err != nil {
			return fmt.Errorf("parse a change of routing rules: %w", err)
		}
		if slices.ContainsFunc(messages, concernsAllLinks) {
			changed()
		}
	}
}

// concernsAllLinks reports whether a message is more than the settings of a single link, which the kernel sends for every pod.
func concernsAllLinks(m syscall.NetlinkMessage) bool {
	const headerSize, indexAttribute, allLinks = 4, 1, math.MaxUint32 // of linux/netconf.h
	if m.Header.Type == unix.RTM_NEWRULE || m.Header.Type == unix.RTM_DELRULE {
		return true
	}
	index := attribute(m.Data[min(headerSize, len(m.Data)):], indexAttribute)
	return len(index) == 4 && binary.NativeEndian.Uint32(index) == allLinks
}
