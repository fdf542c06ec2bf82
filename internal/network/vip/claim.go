// Package vip assigns a virtual IP address on the local network to one machine at a time, the holder. The other
// candidates probe the address by ARP or NDP several times a second, and one of them takes the address over when the
// probes go unanswered. [Claim] is that protocol, and [Hold] runs it for the API's address.
package vip

import (
	"bytes"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
)

const (
	// Interval is the time from the end of one step of a claim to the next step.
	Interval = 300 * time.Millisecond
	// Patience is the number of consecutive unanswered probes after which a machine acquires an address. The
	// holder's kernel answers the probes, so a busy machine or a stopped daemon does not lose its addresses.
	Patience = 3
	// maxRank limits the extra steps that a machine waits for machines of lower rank. Together with Patience,
	// it keeps a takeover below three seconds.
	maxRank = 3
	// settle is how many steps a machine waits after its link has come up. A switch with the spanning tree protocol
	// forwards nothing for up to 30 seconds, during which the holder's answers cannot arrive.
	settle = 110
	// Repeat is the number of steps between a holder's periodic announcements. They resolve the conflict
	// if two machines hold an address after a network partition.
	Repeat = 33
)

// Claim is the state of one address on this machine. It is not safe for concurrent use.
type Claim struct {
	// Rank is this machine's position, from 0, among the candidates. The lowest rank acquires a free address first.
	Rank int
	// Held reports whether this machine is the holder.
	Held bool
	// Holder is the last other machine that answered.
	Holder link.MAC
	// steps counts the steps since this machine acquired the address or, if the machine is not the holder,
	// since another machine last answered for the address.
	steps int
}

// Action is what a machine must do after a step.
type Action int

// The actions. Acquire includes an announcement.
const (
	Wait Action = iota
	Probe
	Acquire
	Announce
)

// Step returns what to do next. Before each step, the caller must pass an Interval in [link.ARPConn.Receive]:
// with a ticker or a separate reader, a busy machine would count answered probes as unanswered.
func (c *Claim) Step() Action {
	c.steps++
	switch {
	case !c.Held && c.steps > Patience+min(c.Rank, maxRank):
		c.Held = true
		c.steps = 0
		return Acquire
	case !c.Held:
		return Probe
	case c.steps == 1, c.steps == 4, c.steps%Repeat == 0: // the first announcements can get lost
		return Announce
	}
	return Wait
}

// Destination returns where to send the current probe.
func (c *Claim) Destination() link.MAC {
	if c.steps != 1 || c.Holder == (link.MAC{}) {
		return link.Broadcast // the holder is unknown or silent, and may have changed
	}
	return c.Holder
}

// Answered records that another machine has claimed the address, and reports whether this machine must release the
// address. The latest claim wins, except that the lower MAC address wins if two machines acquire the address at once.
func (c *Claim) Answered(by, own link.MAC) (lost bool) {
	if c.Held && c.steps < 2 && bytes.Compare(own[:], by[:]) < 0 {
		return false
	}
	lost = c.Held
	c.Held = false
	c.steps = 0
	c.Holder = by
	return lost
}

// Asked records a probe from another machine. A probe from the holder means that the holder has released the address,
// so this machine stops waiting for its answer.
func (c *Claim) Asked(by link.MAC) {
	if !c.Held && by == c.Holder {
		c.steps = max(c.steps, Patience)
	}
}

// Disconnected records that the link is down, and reports whether this machine must release the address.
func (c *Claim) Disconnected() (lost bool) {
	lost = c.Held
	c.Held = false
	c.steps = -settle
	c.Holder = link.MAC{}
	return lost
}

// SendProbe asks for the holder of ip, without changing the neighbour caches of other machines (RFC 5227).
func SendProbe(conn *link.ARPConn, ip netip.Addr, to link.MAC) error {
	return conn.Send(link.ARP{Sender: netip.IPv4Unspecified(), SenderMAC: conn.MAC, Target: ip}, to)
}

// SendAnnouncement tells the local network that this machine holds ip.
func SendAnnouncement(conn *link.ARPConn, ip netip.Addr) error {
	return conn.Send(link.ARP{Sender: ip, SenderMAC: conn.MAC, Target: ip}, link.Broadcast)
}

// OnLink returns the link address for a held IP. IPv4 addresses go on lo. IPv6 addresses go on the
// uplink, because the kernel answers NDP only for addresses of the link on which the request arrives.
func OnLink(ip netip.Addr, uplink int, label string, lifetime time.Duration) link.Address {
	at := link.Loopback
	if ip.Is6() {
		at = uplink
	}
	return link.Address{Link: at, Prefix: netip.PrefixFrom(ip, ip.BitLen()), HostScope: true, Label: label, Lifetime: lifetime}
}
