package drbdtest

import "github.com/wherry-project/wherry/internal/volumes/drbd"

// peerOf returns the machine to which machine i has a working link, or nil.
func (c *Cluster) peerOf(i int) *Machine {
	if m := &c.Machines[i]; m.linked() && !m.severed {
		return &c.Machines[m.Peer]
	}
	return nil
}

// Connect is [drbd.Device.Connect] on machine i.
func (c *Cluster) Connect(i, peer int, secret string, discard bool) error {
	m := &c.Machines[i]
	if !m.state.Attached() || m.state.Link != drbd.StandAlone {
		return ErrState
	}
	m.state.Link = drbd.Connecting
	m.Peer = int8(peer)
	m.Secret = secret
	m.discard = discard
	return nil
}

// Disconnect is [drbd.Device.Disconnect] on machine i.
func (c *Cluster) Disconnect(i int) {
	m := &c.Machines[i]
	c.sever(c.peerOf(i))
	if m.linked() {
		c.lose(m)
	}
	m.state.Link = drbd.StandAlone
	m.Peer = 0
	m.Secret = ""
	m.discard = false
}

// DisconnectGracefully is `drbdsetup disconnect` without --force, which package drbd never runs. It outdates the secondary, so
// the primary continues alone (conn_try_disconnect, trap 3).
func (c *Cluster) DisconnectGracefully(i int) {
	primary := &c.Machines[i]
	secondary := c.peerOf(i)
	if secondary != nil && secondary.state.Promoted {
		primary, secondary = secondary, primary
	}
	inSync := secondary != nil && primary.state.Disk == drbd.UpToDate && secondary.state.Disk == drbd.UpToDate
	if inSync && primary.state.Promoted {
		secondary.state.Disk = drbd.Outdated
		primary.state.PeerDisk = drbd.Outdated
	}
	c.Disconnect(i)
}

// BreakLinks ends every connection. Unless Cut is set, the machines can reconnect.
func (c *Cluster) BreakLinks() {
	for i := range c.Machines {
		if m := &c.Machines[i]; m.linked() {
			c.sever(m)
		}
	}
}

// sever ends the connection of m, which may be nil. Only a primary behaves differently until it notices the loss.
func (c *Cluster) sever(m *Machine) {
	switch {
	case m == nil:
	case m.state.Promoted:
		m.severed = true
	default:
		c.lose(m)
	}
}

// lose follows sanitize_state when a link is lost. Fencing needs a disk (trap 8), and a peer that could be promoted.
func (c *Cluster) lose(m *Machine) {
	m.state.Link = drbd.Connecting
	m.severed = false
	if !m.knowsPeerStale() {
		m.state.PeerDisk = drbd.Unknown
		if m.state.Promoted && m.hasDisk() {
			m.state.Suspended = true
		}
	}
	c.suspendWithoutData(m)
	if m.state.Promoted && !m.state.Suspended {
		m.ahead = m.ahead || m.hasDisk()
		c.completeAlone(c.index(m))
	}
}

func (c *Cluster) index(m *Machine) int {
	i := 0
	for m != &c.Machines[i] {
		i++
	}
	return i
}

// Advance makes the next thing happen that the kernel of machine i does by itself, and returns its description, or "" if the
// kernel is idle.
func (c *Cluster) Advance(i int) string {
	m := &c.Machines[i]
	p := &c.Machines[m.Peer]
	seekEachOther := m.state.Link == drbd.Connecting && p.state.Link == drbd.Connecting && int(p.Peer) == i
	beginsHandshake := i < int(m.Peer) // so that only one of the two machines does
	switch {
	case m.severed:
		c.lose(m)
		return "notices that the link is lost"
	case seekEachOther && beginsHandshake && !c.Cut:
		if p.state.Promoted {
			m, p = p, m
		}
		return c.handshake(m, p)
	case m.state.Link == drbd.Resyncing && m.state.Disk == drbd.Outdated:
		m.state.Disk = drbd.Inconsistent
		p.state.PeerDisk = drbd.Inconsistent
		m.Complete = false
		m.Durable = false
		return "begins to receive blocks"
	case m.state.Link == drbd.Resyncing && m.state.Disk == drbd.Inconsistent:
		m.Complete = p.Complete && !m.gaps
		m.Durable = false
		connect(p, m)
		return "ends its resync"
	}
	return ""
}

// handshake follows drbd_sync_handshake and receive_state. If either machine is promoted, it is a.
func (c *Cluster) handshake(a, b *Machine) string {
	if a.Secret != b.Secret || b.state.Promoted {
		return c.refuse("refuses the peer's secret or role", a, b)
	}
	if !a.hasDisk() || !b.hasDisk() {
		return c.handshakeWithoutDisk(a, b)
	}
	source, target, resync := direction(a, b)
	targetKeepsData := target.state.Disk != drbd.Inconsistent && !target.discard
	switch {
	case a.Foreign || b.Foreign || source.state.Disk == drbd.Inconsistent:
		return c.refuse("refuses the peer's history", a)
	case source.ahead && target.ahead && targetKeepsData:
		return c.refuse("finds a split brain", a, b)
	case resync && target.state.Promoted:
		return c.refuse("refuses to overwrite a primary", a)
	case !resync && a.state.Suspended && b.state.Disk == drbd.Consistent:
		a.ahead = true
		c.completeAlone(c.index(a))
		return "meets an only Consistent peer, and completes its writes alone" // trap 7
	}
	resume(a, b)
	if !resync {
		connect(a, b)
		return "reconnects"
	}
	c.pair(source, target)
	source.state.Link = drbd.Resyncing
	target.state.Link = drbd.Resyncing
	source.state.Disk = drbd.UpToDate
	target.state.PeerDisk = drbd.UpToDate
	source.state.PeerDisk = drbd.Inconsistent
	if target.state.Disk != drbd.Inconsistent { // the bitmaps are exchanged first
		source.state.PeerDisk = drbd.Consistent
		target.state.Disk = drbd.Outdated
	}
	return "connects, and needs a resync"
}

// pair begins a resync. A machine has only one bitmap, which a resync with a third machine clears. drbd_uuid_compare may rely on
// the bitmaps nevertheless (rules 71 and 100, trap 11). The kernel does so only for some histories, and the fake always.
func (c *Cluster) pair(source, target *Machine) {
	from := int8(c.index(source) + 1)
	to := int8(c.index(target) + 1)
	bitmapsMatch := target.partner == from && source.partner == to
	if target.partner != 0 && !bitmapsMatch {
		target.gaps = true
	}
	source.partner = to
	target.partner = from
}

// direction follows drbd_uuid_compare.
func direction(a, b *Machine) (source, target *Machine, resync bool) {
	aYields := !a.ahead || a.discard
	switch {
	case b.state.Disk == drbd.Inconsistent:
		return a, b, true
	case a.state.Disk == drbd.Inconsistent, b.ahead && aYields:
		return b, a, true
	}
	return a, b, a.ahead
}

func (c *Cluster) handshakeWithoutDisk(a, b *Machine) string {
	peerIsStale := a.ahead || b.state.Disk != drbd.UpToDate
	if !a.hasDisk() && peerIsStale { // receive_uuids
		return c.refuse("has no disk, and refuses the peer's data", a)
	}
	resume(a, b)
	a.state.Link = drbd.Connected
	b.state.Link = drbd.Connected
	a.state.PeerDisk = b.state.Disk
	b.state.PeerDisk = a.state.Disk
	a.ahead = a.hasDisk()
	return "connects with one disk"
}

func (c *Cluster) refuse(reason string, machines ...*Machine) string {
	for _, m := range machines {
		c.Disconnect(c.index(m))
	}
	return reason
}

// resume follows after_state_ch: every new connection ends a suspension. The waiting write is sent with the next Write.
func resume(a, b *Machine) {
	for _, m := range []*Machine{a, b} {
		m.state.Suspended = false
		m.pending = false
		m.discard = false
	}
}

func connect(a, b *Machine) {
	for _, m := range []*Machine{a, b} {
		m.state.Link = drbd.Connected
		m.state.Disk = drbd.UpToDate
		m.state.PeerDisk = drbd.UpToDate
		m.ahead = false
	}
}
