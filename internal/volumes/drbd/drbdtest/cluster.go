// Package drbdtest has a fake of the kernel's DRBD 8.4, and the tests that the fake and the kernel must both pass.
// Comments name the functions in drivers/block/drbd of Linux 6.1 that the fake follows.
package drbdtest

import (
	"errors"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// ErrState means that a device's state does not allow a command.
var ErrState = errors.New("drbdtest: not possible in this state")

// Cluster is one volume on three machines. It is a comparable value, and nothing in it happens by itself, so that a search can
// try each order of events. [Fake] makes devices of it.
type Cluster struct {
	Machines [3]Machine
	// Cut keeps the machines from connecting.
	Cut bool
	// FailsWithoutData is DRBD's default of on-no-data-accessible, which package drbd does not use.
	FailsWithoutData bool
}

// Machine is a kernel and its disk. In place of data, it records whether its replica has all acknowledged writes.
type Machine struct {
	// Secret and Peer are the arguments of Connect.
	Secret string
	Peer   int8
	// Complete means that the replica has all acknowledged writes, and Durable that it would also have them after a power cut.
	Complete, Durable bool
	// DiskBroken makes Attach fail.
	DiskBroken bool
	// Foreign means that the replica has a history that no peer accepts.
	Foreign bool
	// Mounted means that the device is open, and Writer that a process uses it.
	Mounted, Writer bool
	// Acknowledged describes the writes that have succeeded since the caller cleared it.
	Acknowledged Acknowledgement

	state   drbd.State // with PeerDisk as the kernel remembers it
	discard bool
	severed bool // the link is lost, and the kernel has not noticed yet
	pending bool // a write is on the disk, and waits for the peer
	ahead   bool // the replica has begun a new generation since it was last in sync
	// partner is the machine for which the bitmap records changes, counted from 1. It is 0 for new metadata.
	partner int8
	gaps    bool // the replica differs from its partner in blocks that no bitmap records
	// The metadata, while the machine has no disk attached.
	metadataDisk, metadataPeerDisk drbd.Disk
}

// Acknowledgement describes successful writes.
type Acknowledgement struct {
	Any bool
	// Stale means that a write went to a replica that lacked earlier acknowledged writes, which are thereby lost.
	Stale bool
	// Diskless means that a write went only to the peer.
	Diskless bool
}

// State returns what [drbd.Device.State] returns.
func (m *Machine) State() drbd.State {
	s := m.state
	if !m.linked() {
		s.PeerDisk = drbd.Unknown
	}
	return s
}

func (m *Machine) linked() bool { return m.state.Link >= drbd.Resyncing }

func (m *Machine) hasDisk() bool { return m.state.Disk >= drbd.Inconsistent }

// knowsPeerStale reports whether DRBD knows that the peer cannot be promoted without force, and so sees no reason to suspend.
func (m *Machine) knowsPeerStale() bool {
	return m.state.PeerDisk == drbd.Inconsistent || m.state.PeerDisk == drbd.Outdated
}

// saveMetadata records what the next Attach finds: nothing says that the replica missed writes afterwards (traps 2 and 4).
func (m *Machine) saveMetadata() {
	if !m.hasDisk() {
		return
	}
	m.metadataDisk = m.state.Disk
	if m.knowsPeerStale() {
		m.metadataPeerDisk = drbd.Outdated
	} else if m.metadataDisk == drbd.UpToDate {
		m.metadataDisk = drbd.Consistent // drbd_adm_attach
	}
	m.ahead = m.ahead || m.state.Promoted // a crashed primary becomes the source of a resync
}

// Format is [drbd.Device.Format] on machine i. The same holds for the following methods.
func (c *Cluster) Format(i int, complete bool) error {
	m := &c.Machines[i]
	if m.state.Attached() || m.DiskBroken {
		return ErrState
	}
	m.metadataDisk = drbd.Inconsistent
	if complete {
		m.metadataDisk = drbd.Consistent
	}
	m.metadataPeerDisk = drbd.Unknown
	m.ahead = complete
	m.Foreign = false
	m.partner = 0
	m.gaps = false
	return nil
}

// Attach fails without metadata.
func (c *Cluster) Attach(i int) error {
	m := &c.Machines[i]
	if m.state.Attached() {
		return nil
	}
	if m.DiskBroken || m.metadataDisk == drbd.Unknown {
		return ErrState
	}
	m.state = drbd.State{Disk: m.metadataDisk, PeerDisk: m.metadataPeerDisk}
	m.metadataDisk = drbd.Unknown
	m.metadataPeerDisk = drbd.Unknown
	return nil
}

// InterruptAttach leaves the device as an Attach does that ends after it has created the device.
func (c *Cluster) InterruptAttach(i int) {
	if m := &c.Machines[i]; !m.state.Attached() {
		m.state.Disk = drbd.Diskless
	}
}

// Detach does not flush the disk.
func (c *Cluster) Detach(i int) error {
	m := &c.Machines[i]
	if m.state.Promoted {
		return ErrState
	}
	c.Disconnect(i)
	m.saveMetadata()
	m.state = drbd.State{}
	return nil
}

// Promote follows drbd_set_role with force (trap 4).
func (c *Cluster) Promote(i int) error {
	m := &c.Machines[i]
	if m.state.Promoted {
		return nil
	}
	peer := c.peerOf(i)
	peerIsPrimary := peer != nil && peer.state.Promoted
	if !m.hasDisk() || peerIsPrimary {
		return ErrState
	}
	m.state.Promoted = true
	if !m.linked() {
		m.state.Disk = drbd.UpToDate
		m.ahead = true
		if !m.knowsPeerStale() {
			m.state.PeerDisk = drbd.Outdated
		}
	}
	return nil
}

// Demote fails while the device is mounted.
func (c *Cluster) Demote(i int) error {
	m := &c.Machines[i]
	if m.Mounted {
		return ErrState
	}
	m.state.Promoted = false
	return nil
}

// Resume follows drbd_adm_resume_io: it completes the waiting writes, whatever the peer has done meanwhile (trap 1).
func (c *Cluster) Resume(i int) {
	m := &c.Machines[i]
	if m.state.Suspended && !m.linked() {
		m.ahead = m.ahead || m.hasDisk()
		c.completeAlone(i)
	}
	m.state.Suspended = false
}

// Flush makes the replica durable.
func (c *Cluster) Flush(i int) error {
	m := &c.Machines[i]
	if m.DiskBroken {
		return ErrState
	}
	m.Durable = m.Complete
	return nil
}

// Sync is sync(2), which Unmount includes. It reports false if it would wait for a suspended device (trap 5).
func (c *Cluster) Sync(i int) bool {
	m := &c.Machines[i]
	return !m.Mounted || !m.state.Suspended
}

// Unmount fails if the file system is in use, or if the call would hang.
func (c *Cluster) Unmount(i int) error {
	m := &c.Machines[i]
	if m.Writer || !c.Sync(i) {
		return ErrState
	}
	m.Mounted = false
	return nil
}

// Kill ends the writer, which then learns of no further success.
func (c *Cluster) Kill(i int) {
	c.Machines[i].Writer = false
	c.Machines[i].pending = false
}

// Write lets the writer, if there is one, write and sync (drbd_send_and_submit).
func (c *Cluster) Write(i int) {
	m := &c.Machines[i]
	if !m.Writer || !m.state.Promoted || m.state.Suspended {
		return
	}
	peerTakesWrites := m.state.PeerDisk == drbd.UpToDate || m.state.PeerDisk == drbd.Inconsistent
	remote := m.linked() && peerTakesWrites
	hasData := m.hasDisk() || m.state.PeerDisk == drbd.UpToDate
	switch {
	case remote && m.severed:
		m.pending = m.pending || m.hasDisk()
	case remote && hasData:
		c.acknowledge(i, m.hasDisk(), c.peerOf(i))
	case m.hasDisk():
		c.acknowledge(i, true, nil)
	}
}

// completeAlone follows tl_clear: a write that has reached the local disk succeeds, even if the disk has failed since.
func (c *Cluster) completeAlone(i int) {
	if m := &c.Machines[i]; m.pending {
		m.pending = false
		c.acknowledge(i, true, nil)
	}
}

// acknowledge completes a write that has reached the local disk, the peer, or both. The flush does not wait for the peer
// (drbd_process_write_request, trap 6).
func (c *Cluster) acknowledge(i int, local bool, peer *Machine) {
	m := &c.Machines[i]
	source := peer
	if local {
		source = m
	}
	m.Acknowledged.Any = true
	m.Acknowledged.Stale = m.Acknowledged.Stale || !source.Complete
	m.Acknowledged.Diskless = m.Acknowledged.Diskless || !local
	for j := range c.Machines {
		other := &c.Machines[j]
		writtenLocally := other == m && local
		written := writtenLocally || other == peer
		other.Complete = other.Complete && written
		other.Durable = other.Complete && other == m
	}
}

// FailDisk breaks the disk, which loses its cache. The kernel notices at once, and informs a connected peer. A primary that still
// has a disk or an UpToDate peer continues (trap 2).
func (c *Cluster) FailDisk(i int) {
	m := &c.Machines[i]
	m.DiskBroken = true
	m.Complete = m.Durable
	if !m.hasDisk() {
		return
	}
	m.saveMetadata()
	m.state.Disk = drbd.Diskless
	if m.linked() {
		m.state.Link = drbd.Connected
	}
	if p := c.peerOf(i); p != nil {
		p.state.PeerDisk = drbd.Diskless
		p.state.Link = drbd.Connected
		if p.state.Disk == drbd.Outdated { // sanitize_state: the resync is aborted before its first block (trap 9)
			p.state.Disk = drbd.UpToDate
			m.state.PeerDisk = drbd.UpToDate
		}
		p.ahead = p.ahead || p.state.Disk == drbd.UpToDate
		c.suspendWithoutData(p)
	}
	c.suspendWithoutData(m)
}

func (c *Cluster) suspendWithoutData(m *Machine) {
	reachesData := m.state.Disk == drbd.UpToDate || m.state.PeerDisk == drbd.UpToDate
	if m.state.Promoted && !reachesData && !c.FailsWithoutData {
		m.state.Suspended = true
	}
}

// Reboot cuts the power. The machine returns with its device detached.
func (c *Cluster) Reboot(i int) {
	m := &c.Machines[i]
	c.sever(c.peerOf(i))
	m.saveMetadata()
	*m = Machine{
		Complete:         m.Durable,
		Durable:          m.Durable,
		DiskBroken:       m.DiskBroken,
		Foreign:          m.Foreign,
		ahead:            m.ahead,
		partner:          m.partner,
		gaps:             m.gaps,
		metadataDisk:     m.metadataDisk,
		metadataPeerDisk: m.metadataPeerDisk,
	}
}
