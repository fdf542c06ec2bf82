package replicas

import (
	"errors"
	"fmt"
	"slices"
)

// Kind is a kind of change.
type Kind string

// The primary's changes.
const (
	// Start permits the primary to promote its device.
	Start Kind = "Start"
	// Alone permits the primary to resume its device once.
	Alone Kind = "Alone"
	// Reject is Alone after DRBD has refused the secondary's history.
	Reject Kind = "Reject"
	// Synced says that both replicas are connected and up to date.
	Synced Kind = "Synced"
	// Fail says that the primary's disk has failed.
	Fail Kind = "Fail"
)

// The secondary's changes.
const (
	// Join sets a new secret, with which both nodes connect.
	Join Kind = "Join"
	// Leave says that the secondary's replica may have lost writes.
	Leave Kind = "Leave"
	// Promote swaps the roles, and permits the new primary to promote its device.
	Promote Kind = "Promote"
)

// Verify is a node's change that sends its stored record after a restore.
const Verify Kind = "Verify"

// The control plane's changes.
const (
	// Want asks the secondary to Promote.
	Want Kind = "Want"
	// Replace names another secondary.
	Replace Kind = "Replace"
	// Drop leaves the primary without a secondary.
	Drop Kind = "Drop"
	// Force makes either node the primary. It may lose writes, so only a person asks for it.
	Force Kind = "Force"
)

// Change is a compare-and-set of a record.
type Change struct {
	Kind Kind
	// Node is the authenticated caller. It is empty for the control plane's changes.
	Node string
	// Epoch is the epoch of the record on which the caller has decided. For Verify, it is the record's Unverified.
	Epoch uint64
	// Secret is the new secret of a Join.
	Secret string
	// Target is the new secondary of a Replace, or the new primary of a Force.
	Target string
	// Stored is the caller's stored record, for Verify.
	Stored Record
}

// The reasons for which Apply fails.
var (
	// ErrConflict means that the record has changed since the caller read it.
	ErrConflict = errors.New("the record has changed")
	// ErrForbidden means that the caller lacks the role for the change.
	ErrForbidden = errors.New("the caller may not make this change")
	// ErrRefused means that the record's state does not allow the change.
	ErrRefused = errors.New("the change is refused")
)

// Apply returns the record after a change. After an error, it returns r.
//
// secondaryReady says that the secondary's node is ready and can be expected to Promote soon if it is wanted. It decides only
// which node goes first.
func (r Record) Apply(c Change, secondaryReady bool) (Record, error) {
	if err := r.check(c, secondaryReady); err != nil {
		return r, err
	}
	switch c.Kind {
	case Verify:
		return r.verified(c), nil
	case Start, Alone, Leave:
		r = r.degraded()
	case Reject:
		r = r.degraded()
		r.Rejected = true
	case Synced:
		r.InSync = true
	case Fail:
		r.Failed = true
	case Join:
		r.Secret = c.Secret
		r.Rejected = false
	case Promote:
		r = r.swapped()
	case Want:
		r.Wanted = true
	case Replace:
		r = r.degraded()
		r.Secondary = c.Target
		r.Rejected = true // the node may have been the secondary before (trap 11)
	case Drop:
		return r.OnlyOn(r.Primary), nil
	case Force:
		if c.Target == r.Secondary {
			r = r.swapped()
		}
		r = r.degraded()
		r.Failed = false
		r.Rejected = r.Secondary != "" // either replica may have had another peer meanwhile (trap 11)
	}
	return r.advanced(), nil
}

func (r Record) check(c Change, secondaryReady bool) error {
	epoch := r.Epoch
	if c.Kind == Verify {
		epoch = r.Unverified
	}
	if c.Epoch != epoch || epoch == 0 {
		return ErrConflict
	}
	if !r.authorizes(c) {
		return ErrForbidden
	}
	if reason := r.refusal(c, secondaryReady); reason != "" {
		return fmt.Errorf("%w: %s", ErrRefused, reason)
	}
	return nil
}

func (r Record) authorizes(c Change) bool {
	primary := c.Node != "" && c.Node == r.Primary
	secondary := c.Node != "" && c.Node == r.Secondary
	switch c.Kind {
	case Start, Alone, Reject, Synced, Fail:
		return primary
	case Join, Leave, Promote:
		return secondary
	case Verify:
		return primary || secondary
	case Want, Replace, Drop, Force:
		return c.Node == ""
	}
	return false
}

// refusal returns the reason for which the record's state does not allow a change, or "".
func (r Record) refusal(c Change, secondaryReady bool) string {
	continues := c.Kind == Start || c.Kind == Alone || c.Kind == Reject // the primary goes on without the secondary
	reliesOnPrimary := continues || slices.Contains([]Kind{Synced, Replace, Drop}, c.Kind)
	handsOver := c.Kind == Want || c.Kind == Promote
	isNewSecret := c.Secret != "" && c.Secret != r.Secret
	targetHasReplica := c.Target != "" && slices.Contains([]string{r.Primary, r.Secondary}, c.Target)
	targetIsThirdNode := c.Target != "" && !targetHasReplica
	switch {
	case r.Unverified != 0 && c.Kind != Verify && c.Kind != Force:
		return "the control plane was restored, and waits for both nodes"
	case r.Failed && reliesOnPrimary: // the secondary may have the only intact writes
		return "the primary's disk has failed, and its copy may lack writes"
	case r.InSync && secondaryReady && c.Kind == Start:
		return "the secondary is in sync, and takes over"
	case r.Wanted && secondaryReady && continues:
		return "the secondary is taking over"
	case r.InSync && c.Kind == Join:
		return "the secondary is in sync"
	case !r.InSync && handsOver: // the secondary may lack acknowledged writes
		return "the secondary is not in sync"
	case c.Kind == Promote && !r.Wanted:
		return "the secondary was not asked to take over"
	case c.Kind == Synced && r.Secret == "":
		return "the secondary has not joined"
	case c.Kind == Join && !isNewSecret: // the secret tells this Join from the last
		return "a Join needs a new secret"
	case c.Kind == Replace && !targetIsThirdNode:
		return "the new secondary must be a third node"
	case c.Kind == Force && !targetHasReplica:
		return "the new primary must have a copy"
	case c.Kind == Verify && c.Stored.Epoch > r.Epoch && c.Stored.malformed():
		return "the stored record is malformed"
	}
	return ""
}

// verified adopts a later record that a node has stored. That record may name other nodes, which may know a still later record,
// so the verification begins anew.
func (r Record) verified(c Change) Record {
	if c.Stored.Epoch > r.Epoch {
		r = c.Stored.Restored(r.Unverified)
	}
	r.PrimaryVerified = r.PrimaryVerified || c.Node == r.Primary
	r.SecondaryVerified = r.SecondaryVerified || c.Node == r.Secondary
	if r.Awaits(r.Primary) || r.Awaits(r.Secondary) {
		return r
	}
	return r.advanced()
}
