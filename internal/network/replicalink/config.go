// Package replicalink maintains the encrypted link over which DRBD mirrors volumes: a WireGuard device, and nftables rules
// that admit only a volume's peer to the volume's port, and only the kernel's own sockets to the device.
//
// The node's key is created with the device and exists only in the kernel. So a node that has rebooted is a new peer for the
// other nodes, and no stale session or clock delays the handshake.
//
// The device wherry-replicas, the routes through it and the tables ip and ip6 wherry-replicas exist only while the node has a
// replicated volume. They outlive the process.
package replicalink

import (
	"crypto/sha256"
	"encoding/base64"
	"net/netip"
)

const (
	// Port is the UDP port of WireGuard on nodes that have a replica of a claim.
	//
	//reference:port
	Port = 7444

	// name is the name of the device and of the tables.
	name = "wherry-replicas"
	// protocol marks the routes through the device.
	protocol = 121
)

// Volume is a replicated volume of which this node has a replica.
type Volume struct {
	// Port is this node's port for the volume.
	Port uint16
	// Peer is the node with the other replica, or empty if there is no such node.
	Peer string
	// PeerPort is the port that the peer has reported, or zero.
	PeerPort uint16
}

// Nodes describes the cluster's nodes.
type Nodes struct {
	// Self is this node's name, and Addresses are its advertised addresses.
	Self      string
	Addresses []netip.Addr
	// Others has the other nodes by name. Only the peers of volumes are used.
	Others map[string]Node
}

// Node is what another node has announced. Nothing in it is trusted.
type Node struct {
	Addresses []netip.Addr
	// Key is the result of [Link.Key] on that node.
	Key string
}

// Address returns a node's address on the link. It is a hash of the name in [network.ReplicaRange], which is reserved and not routed
// in networks, and it does not depend on the node's real address or key.
func Address(node string) netip.Addr {
	sum := sha256.Sum256([]byte(node))
	return netip.AddrFrom4([4]byte{240 | sum[0]&7, sum[1], sum[2], sum[3]})
}

// key is a key of WireGuard.
type key [32]byte

func (k key) String() string { return base64.StdEncoding.EncodeToString(k[:]) }

func parseKey(text string) (k key, ok bool) {
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil || len(b) != len(k) {
		return k, false
	}
	return key(b), true
}
