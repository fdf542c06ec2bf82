package replicas

// Observation is what the controller knows beside the record. It may be stale or wrong without harm to the data.
type Observation struct {
	// PrimaryLost means that the primary's node is lost, and the toleration of the volume's pods has ended.
	PrimaryLost bool
	// PrimaryDemoted means that the primary reports that its device is not promoted, as after a reboot.
	PrimaryDemoted bool
	// Move means that the volume is unused and is to leave its node, which is cordoned or drained.
	Move bool
	// SecondaryReady is the argument of [Record.Apply].
	SecondaryReady bool
	// SecondaryGone means that the secondary has been lost for a long time, was removed, or has a failed disk.
	SecondaryGone bool
	// Spare is a third node that can take a replica, or empty.
	Spare string
}

// Decide returns the controller's next change, if there is any.
func Decide(r Record, o Observation) (Change, bool) {
	primaryDown := o.PrimaryLost || o.PrimaryDemoted || r.Failed
	shouldHandOver := primaryDown || o.Move
	canHandOver := r.InSync && o.SecondaryReady // only a secondary that is in sync has every acknowledged write
	needsSecondary := o.SecondaryGone || r.Secondary == ""
	switch {
	case r.Unverified != 0:
		return Change{}, false
	case shouldHandOver && canHandOver && !r.Wanted:
		return Change{Kind: Want, Epoch: r.Epoch}, true
	// While the primary is down, the record must go on naming the other replica: a person may need it.
	case needsSecondary && !primaryDown && o.Spare != "":
		return Change{Kind: Replace, Epoch: r.Epoch, Target: o.Spare}, true
	}
	return Change{}, false
}
