// Package drbd controls one node's side of a volume that the kernel's DRBD 8.4 mirrors. Package drbdtest has a fake, and the
// tests that both must pass. docs/internals/replication-protocol.md lists the kernel's traps.
package drbd

import (
	"context"
	"net/netip"
)

// Device is a DRBD resource with one volume. Its methods must not be called concurrently, except Watch and Resize.
type Device interface {
	// Format gives a detached device new metadata, and leaves the data as they are. The disk is then Consistent if complete is
	// set. Otherwise it is Inconsistent, and gets a full copy from its peer.
	Format(ctx context.Context, complete bool) error
	// Attach creates the device as a disconnected secondary. If it is interrupted, the device may remain Diskless.
	Attach(ctx context.Context) error
	// Detach disconnects and removes a device that is not promoted.
	Detach(ctx context.Context) error
	// Connect makes a device that stands alone wait for its peer. The kernel reconnects after a lost link. The device stands
	// alone again if the peer has another secret, or a history that the kernel refuses.
	Connect(ctx context.Context, peer Peer) error
	// Disconnect drops the link without notice to the peer, so the primary is suspended as after a lost link.
	Disconnect(ctx context.Context) error
	// Promote makes the device writable. It accepts every disk, even an Inconsistent disk.
	Promote(ctx context.Context) error
	// Demote fails while the device is open.
	Demote(ctx context.Context) error
	// Resume lets a suspended device complete its writes, also those that the peer has not received.
	Resume(ctx context.Context) error
	// Flush makes the writes that the device has received durable. It does not wait for any other device.
	Flush(ctx context.Context) error
	// Resize grows a connected primary and its peer to the smaller of their disks. The peer answers in the background. The new
	// space is not copied, so it must contain only zeros on both disks. Resize waits for the writes in flight, and blocks all other
	// commands meanwhile: a link that is lost then can never be given up. So nothing may write to the device.
	Resize(ctx context.Context) error
	// State returns the device's current state.
	State(ctx context.Context) (State, error)
	// Watch calls changed once it watches, and then whenever the state may have changed. It returns nil when ctx ends.
	Watch(ctx context.Context, changed func()) error
}

// Peer describes a link.
type Peer struct {
	Local, Remote netip.AddrPort
	Secret        string
	// Discard makes this side give up its changes if both replicas have changed.
	Discard bool
}

// State is the state of a device. The zero value is a detached device.
type State struct {
	Promoted bool
	// Suspended means that reads and writes wait.
	Suspended bool
	Link      Link
	Disk      Disk
	// PeerDisk is Unknown unless the link is Resyncing or Connected.
	PeerDisk Disk
}

// Link is the state of the connection to the peer.
type Link uint8

// The states of a link.
const (
	StandAlone Link = iota
	Connecting
	Resyncing
	Connected
)

func (l Link) String() string {
	return [...]string{"StandAlone", "Connecting", "Resyncing", "Connected"}[l]
}

// Disk is the state of a replica, as far as DRBD knows it. Even an UpToDate replica may be stale once it is disconnected.
type Disk uint8

// The states of a disk.
const (
	// Unknown is the disk of a detached device, or of a peer that is not connected.
	Unknown Disk = iota
	// Diskless means that the disk has failed.
	Diskless
	// Inconsistent means that the replica is new, or that a resync has overwritten part of it.
	Inconsistent
	Outdated
	Consistent
	UpToDate
)

func (d Disk) String() string {
	return [...]string{"Unknown", "Diskless", "Inconsistent", "Outdated", "Consistent", "UpToDate"}[d]
}

// Attached reports whether the device exists.
func (s State) Attached() bool { return s.Disk != Unknown }
