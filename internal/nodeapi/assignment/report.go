package assignment

import (
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// PortsInUse is the Node annotation that lists the ports used by host programs and by pods' host ports, such
// as 22/TCP,53/UDP. Load balancers do not use these ports.
const PortsInUse = "wherry.dev/ports-in-use"

// MACAddresses is the Node annotation that lists the node's MAC addresses, separated by commas. The other nodes on its
// segment accept packets for pods and cluster IPs only from them.
const MACAddresses = "wherry.dev/mac-addresses"

// DiskUnwritable is the Node condition that is true while the node's disk is full, read-only or failing.
const DiskUnwritable = "DiskUnwritable"

// VolumeDirProblem is the Node condition that is true while the disk of the local volumes needs attention.
const VolumeDirProblem = "VolumeDirProblem"

// The reasons for which VolumeDirProblem is true.
const (
	VolumeDirMissing = "VolumeDirMissing"
	VolumeDirFull    = "VolumeDirFull"
)

// RulesOmitted is the annotation of a NetworkPolicy that is too large for an assignment. The node gets the policy without
// rules, so that it allows nothing. The value says why.
const RulesOmitted = "wherry.dev/rules-omitted"

// CSINodeIDs is the Node annotation that maps each CSI driver to its ID for the node.
const CSINodeIDs = "csi.volume.kubernetes.io/nodeid"

// MaxSkew is the difference from which a clock counts as wrong.
const MaxSkew = time.Minute

// MaxFullClaims limits the claims in a heartbeat.
const MaxFullClaims = 100

// Vitals is what a node's heartbeats say about it.
type Vitals struct {
	// Skew is how far the node's clock is ahead of the member's, and SkewSince when that last changed by MaxSkew.
	Skew       time.Duration
	SkewSince  time.Time
	FullClaims []*wherryv1.ClaimUsage
}

// NodeFault is the Node condition that is true while noded has lasting faults. Its message lists them.
const NodeFault = "NodeFault"
