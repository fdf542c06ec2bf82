package claims

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// beginReplicated is Begin for a replicated volume, whose node affinity follows only its record.
//
// A Restore needs a primary that may start. If the record prevents that, the Restore forces the record: the caller must have
// checked that no replica could take over without loss.
func beginReplicated(v *corev1.PersistentVolume, node string, t Transfer, first TransferState) (*corev1.PersistentVolume, error) {
	r, _ := ReplicationOf(v)
	t.Replicate = t.Kind == Replicate
	mayStartOnNode := node == r.Primary && r.PrimaryHasAllWrites()
	switch {
	case t.Kind == Handover, t.Kind == Revert:
		t.To = node
	case t.Kind == Restore && !mayStartOnNode:
		forced, err := Forced(v, node)
		if err != nil {
			return nil, err
		}
		v = forced
	case node != r.Primary:
		return nil, fmt.Errorf("the primary of volume %s is node %s, not node %s", v.Name, r.Primary, node)
	}
	return requested(v, t, first), nil
}

// replicates reports whether the transfer is active and makes its volume replicated.
func (t Transfer) replicates() bool { return t.Active() && t.Replicate }

// tiedToPrimary reports whether the transfer is active and cannot continue on a primary that a person has forced. The former
// primary may have received data that the new primary lacks, or the transfer would undo the person's choice.
func (t Transfer) tiedToPrimary() bool {
	if !t.Active() {
		return false
	}
	return t.To != "" || t.State == Receiving
}

// Abandoned reports whether a volume is deleted and has no claim, so that its copies may go to the trash.
func Abandoned(v *corev1.PersistentVolume) bool {
	return v.DeletionTimestamp != nil && !slices.Contains(v.Finalizers, VolumeFinalizer)
}

// Steered reports whether package volumetransfer chooses the secondary of a replicated volume at present.
func Steered(v *corev1.PersistentVolume) bool {
	t := TransferOf(v)
	switch {
	case Abandoned(v): // the secondary is dropped before the data go to the trash
		return true
	case !t.Active():
		return false
	default: // the node To becomes the secondary, and Unreplicate drops the secondary
		return t.To != "" || t.Kind == Unreplicate
	}
}

// MakePlain returns the ID of the transfer for which the primary must remove the metadata of its image, or "". The primary
// answers with Report.Plain.
func MakePlain(v *corev1.PersistentVolume) string {
	t := TransferOf(v)
	r, replicated := ReplicationOf(v)
	if !replicated || t.State != Unreplicating {
		return ""
	}
	// The plain image will be all that the volume has, so no other node may have, or be about to get, later writes.
	if r.Secondary != "" || !r.PrimaryHasAllWrites() {
		return ""
	}
	return t.ID
}

// FormerCopies returns the nodes that may have a copy of a volume which the volume no longer uses.
func FormerCopies(v *corev1.PersistentVolume) []string {
	r, _ := ReplicationOf(v)
	home := Home(v)
	return slices.DeleteFunc(CopiesOf(v), func(node string) bool { return node == home || r.Has(node) })
}
