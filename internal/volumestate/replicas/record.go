// Package replicas has the record by which Raft decides which replica of a replicated volume continues, the changes to the record,
// and the controller's decisions. All are pure functions. docs/internals/replication-protocol.md explains the protocol, and the tests of
// node/replication search its states.
package replicas

// Record is the state of one replicated volume in the control plane.
//
// Unless Failed is set, the primary has every acknowledged write. While InSync is set, so has a secondary that still holds Secret.
type Record struct {
	// Epoch rises with every change.
	Epoch uint64 `json:"epoch"`
	// Primary is the only node that may mount the volume.
	Primary string `json:"primary"`
	// Secondary is the node with the other replica. It may be empty.
	Secondary string `json:"secondary,omitempty"`
	// Secret identifies the secondary's current Join, and is empty if the secondary has to join. DRBD connects only nodes with the
	// same secret. The value is not confidential: every reader of the volume can read it.
	Secret string `json:"secret,omitempty"`
	// InSync means that the primary does not continue without the secondary until it has committed Alone.
	InSync bool `json:"inSync,omitempty"`
	// Wanted asks the secondary to become the primary.
	Wanted bool `json:"wanted,omitempty"`
	// Failed means that the primary's disk has failed, so its replica may lack writes that only the secondary received.
	Failed bool `json:"failed,omitempty"`
	// Rejected means that the secondary needs new metadata and a full copy: DRBD refuses its history, or might misjudge it.
	Rejected bool `json:"rejected,omitempty"`

	// PrimaryVerified and SecondaryVerified mean that the node has stored no later record. They are set only while Unverified is.
	PrimaryVerified   bool `json:"primaryVerified,omitempty"`
	SecondaryVerified bool `json:"secondaryVerified,omitempty"`
	// Unverified is not zero if the record may have been rewound. It identifies the restore, and is the epoch at which the record
	// continues.
	Unverified uint64 `json:"unverified,omitempty"`
}

// New returns the record of a volume whose data are on primary.
func New(primary string) Record { return Record{Epoch: 1, Primary: primary} }

// Restored returns the record after a restore, `recover` or `takeover`, which may have lost changes. Until the nodes have
// verified the record, it accepts only Verify and Force.
//
// epoch must exceed every epoch that the volume has had, also in the lost changes. The time in microseconds does.
func (r Record) Restored(epoch uint64) Record {
	r.Unverified = epoch
	r.PrimaryVerified = false
	r.SecondaryVerified = false
	return r
}

// TakenOver is Restored if a person vouches that the secondary's machine is off, and gives up the writes that only it may have. The
// record waits only for the primary's Verify, which then has the effect of Force. If the primary has stored a later record, the person
// has decided on outdated facts, and both nodes must verify as usual.
func (r Record) TakenOver(epoch uint64) Record {
	r = r.Restored(epoch).degraded()
	r.SecondaryVerified = true
	r.Rejected = true // as for Force
	return r
}

// OnlyOn returns the next record of a volume that keeps only the data on a node, whatever the other replicas have. Like Force, it
// is a person's decision.
func (r Record) OnlyOn(node string) Record {
	return Record{Epoch: r.Epoch, Unverified: r.Unverified, Primary: node}.advanced()
}

// Awaits reports whether the record waits for node's Verify.
func (r Record) Awaits(node string) bool {
	if r.Unverified == 0 || node == "" {
		return false
	}
	asPrimary := node == r.Primary && !r.PrimaryVerified
	asSecondary := node == r.Secondary && !r.SecondaryVerified
	return asPrimary || asSecondary
}

// PrimaryHasAllWrites reports whether the record vouches for the primary's data: its disk has not failed, and no restore may have
// lost a later record with another primary.
func (r Record) PrimaryHasAllWrites() bool { return !r.Failed && r.Unverified == 0 }

// malformed reports whether no sequence of changes leads to the record.
func (r Record) malformed() bool {
	switch {
	case r.Epoch >= 1<<62: // later epochs could overflow
		return true
	case r.Primary == "", r.Primary == r.Secondary:
		return true
	case r.InSync && r.Secret == "": // Synced needs a Join
		return true
	default:
		return r.Wanted && !r.InSync // Want needs a secondary that is in sync
	}
}

// degraded returns the record with the secondary's Join ended.
func (r Record) degraded() Record {
	r.Secret = ""
	r.InSync = false
	r.Wanted = false
	return r
}

// swapped returns the record with the secondary as the primary.
func (r Record) swapped() Record {
	r.Primary, r.Secondary = r.Secondary, r.Primary
	r.Failed = false
	return r.degraded()
}

// advanced returns the record at its next epoch, which ends a verification.
func (r Record) advanced() Record {
	r.Epoch = max(r.Epoch+1, r.Unverified)
	return r.Restored(0)
}
