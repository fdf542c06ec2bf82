package claims

// TransferKind says where the data of a transfer come from, or how their copies change.
type TransferKind string

// The kinds of transfers.
const (
	Move     TransferKind = "Move"     // from another node
	Clone    TransferKind = "Copy"     // from another volume, or from a VolumeSnapshot
	Import   TransferKind = "Import"   // from an archive that a client uploads
	Restore  TransferKind = "Restore"  // from a backup
	Revert   TransferKind = "Revert"   // from a VolumeSnapshot on the same node
	Undelete TransferKind = "Undelete" // from the node's trash, or from retained data

	Replicate   TransferKind = "Replicate"   // the volume becomes replicated
	Unreplicate TransferKind = "Unreplicate" // the volume keeps only the primary's replica
	Handover    TransferKind = "Handover"    // a replicated volume gets another primary, without loss
)

// TransferState is the step at which a transfer is.
type TransferState string

// The states of transfers.
const (
	Claiming   TransferState = "Claiming"   // the claim is created and bound to the volume
	Evicting   TransferState = "Evicting"   // the pods that use the claim are evicted
	Moving     TransferState = "Moving"     // the data are copied from the former node
	Copying    TransferState = "Copying"    // the data are copied from the source volume
	Receiving  TransferState = "Receiving"  // the client uploads an archive to the node
	Restoring  TransferState = "Restoring"  // the backup scheduler has the node restore a snapshot
	Reverting  TransferState = "Reverting"  // the node replaces the data by those of a VolumeSnapshot
	Undeleting TransferState = "Undeleting" // the node takes the data out of its trash
	Replacing  TransferState = "Replacing"  // the claim that has taken the name is deleted
	Removing   TransferState = "Removing"   // a new volume got no data, and is deleted
	Done       TransferState = "Done"
	Failed     TransferState = "Failed"

	Replicating   TransferState = "Replicating"   // the volume gets its Replication
	Starting      TransferState = "Starting"      // the primary promotes its device for the first time
	Dropping      TransferState = "Dropping"      // the secondary is dropped, once the pods have ended
	Unreplicating TransferState = "Unreplicating" // the primary makes its image plain
	Syncing       TransferState = "Syncing"       // the next primary becomes a secondary that is in sync; pods still run
	Promoting     TransferState = "Promoting"     // the next primary takes over
)

// transition is a row of the table of states.
type transition struct {
	kind  TransferKind
	state TransferState
	// next follows when the step is complete, and undo when it is given up.
	next, undo TransferState
}

// transitions is the table of states. A transfer begins at the first row of its kind. Every step can be
// repeated, so it does not matter who is killed between a step and the write that records it.
var transitions = []transition{
	{Move, Evicting, Moving, Failed},
	{Move, Moving, Done, Failed},

	{Clone, Claiming, Copying, Removing},
	{Clone, Copying, Done, Failed},

	{Import, Replicating, Evicting, Removing},
	{Import, Evicting, Receiving, Failed},
	{Import, Receiving, Claiming, Removing},
	{Import, Claiming, Done, Failed},

	{Restore, Replicating, Claiming, Removing},
	{Restore, Claiming, Evicting, Removing},
	{Restore, Evicting, Restoring, Failed},
	{Restore, Restoring, Done, Failed},

	{Revert, Reverting, Done, Failed},

	{Undelete, Replicating, Undeleting, Failed},
	{Undelete, Undeleting, Replacing, Removing},
	{Undelete, Replacing, Claiming, Failed},
	{Undelete, Claiming, Evicting, Failed},
	{Undelete, Evicting, Done, Failed},

	{Replicate, Evicting, Replicating, Failed},
	{Replicate, Replicating, Starting, Failed},
	{Replicate, Starting, Done, Failed},

	{Unreplicate, Evicting, Dropping, Failed},
	{Unreplicate, Dropping, Unreplicating, Failed},
	{Unreplicate, Unreplicating, Done, Failed},

	{Handover, Syncing, Evicting, Failed},
	{Handover, Evicting, Promoting, Failed},
	{Handover, Promoting, Done, Failed},
}

// replaceable lists, for each kind of request, the kinds of unfinished transfers that it may replace.
var replaceable = map[TransferKind][]TransferKind{
	Move:     {Move},
	Import:   {Import},
	Restore:  {Move, Clone, Restore, Revert, Undelete, Replicate, Unreplicate, Handover},
	Undelete: {Clone, Restore, Undelete},

	Replicate:   {Replicate},
	Unreplicate: {Replicate, Unreplicate, Handover},
	Handover:    {Handover},
}
