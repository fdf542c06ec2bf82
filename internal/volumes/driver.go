package volumes

import (
	"context"
	"errors"
)

// Persistent is a volume that a Driver provides: a PersistentVolume or an inline CSI volume.
type Persistent struct {
	// Name identifies the volume on the node and is a valid file name. It is the PersistentVolume's
	// name or, for an inline volume, is derived from the names of pod and volume.
	Name string
	// Driver is the name of the driver, and Handle the driver's name for the volume. Built-in drivers that are not CSI
	// drivers have a slash in their names, which the name of a CSI driver cannot have.
	Driver, Handle string
	Attributes     map[string]string
	// FSType is the type of the file system; "" means the driver's default.
	FSType string
	// Options are mount options.
	Options []string
	// ReadOnly makes the pod's view of the volume read-only.
	ReadOnly bool
	// Block provides a block device instead of a file system.
	Block bool
	// Access is Kubernetes' access mode, such as ReadWriteOnce.
	Access string
	// Size is the size that the volume should have, in bytes; 0 if it is unknown.
	Size int64
	// HasData means that the volume has been used before, so that a driver must not create an empty volume in its
	// place.
	HasData bool
	// Replicated means that the volume has a replica on another node, so that a driver must not use its own replica alone.
	Replicated bool
	// Secrets are never written to disk, so they are missing in Unpublish and Unstage.
	Secrets Secrets `json:"-"`
	// Inline means that the volume is part of the pod's spec and ends with the pod.
	Inline bool
}

// Secrets are the contents of the Secrets that a volume names for the driver's calls.
type Secrets struct{ Stage, Publish, Expand map[string]string }

// User is the pod that mounts a volume.
type User struct {
	// PodID identifies the pod uniquely: its uid.
	PodID string
	// Pod, Namespace and ServiceAccount are names.
	Pod, Namespace, ServiceAccount string
	// FSGroup, if set, is the group that owns the volumes and new files in them. FSGroupAlways
	// changes all files at every mount, even if the volume's root already has the group.
	FSGroup       *int64
	FSGroupAlways bool
	// Shared means that another pod of this node uses the volume already.
	Shared bool
	// Tokens returns a token of the pod's service account for an audience, with a lifetime in seconds;
	// nil means the default. The function may be nil.
	Tokens func(ctx context.Context, audience string, seconds *int64) (string, error)
}

// Stats is the usage of a volume. The byte counts refer to the file system or the device. The inode
// counts are 0 for block devices and for file systems that allocate inodes dynamically.
type Stats struct {
	Capacity, Available, Used      int64
	Inodes, InodesFree, InodesUsed int64
	// Abnormal is the driver's description of a fault; "" means that the volume is healthy.
	Abnormal string
}

// ErrWaiting is wrapped by the error of a driver that has to wait for another component before it can provide a volume.
var ErrWaiting = errors.New("waiting")

// ErrAttachLimit is wrapped by the error for a volume that cannot be attached because the node has too many.
var ErrAttachLimit = errors.New("the node has reached its limit of attached volumes")

// Refresher is implemented by drivers that update the contents of some published volumes when Publish is called
// again.
type Refresher interface {
	// Refreshes reports whether the named driver updates its volumes. The Store then republishes them at every Apply.
	Refreshes(driver string) bool
}

// Checker is implemented by drivers that can be absent from the node.
type Checker interface {
	// Check returns why the driver cannot provide a volume now, or nil. It changes nothing, so a pod whose volume has
	// never passed Check can end without the driver.
	Check(ctx context.Context, v Persistent) error
}

// Repairer is implemented by drivers that repair a volume when they stage it.
type Repairer interface {
	// NeedsRepair reports whether the volume that is staged at dir is damaged.
	NeedsRepair(dir string) bool
}

// ErrNeedsRepair means that a pod has to wait until a damaged volume has been unmounted.
var ErrNeedsRepair = errors.New("the volume's file system has had errors, and is repaired when nothing uses it")

// Driver makes volumes available on this node. The Store serializes the calls for a volume and
// retries them after errors, so every method must be idempotent. Every ctx has a deadline, which
// the driver must observe even if a server does not answer.
type Driver interface {
	// Stage prepares a volume once per node. dir exists, is empty before the first call, and belongs
	// to the driver until Unstage, which the Store calls after the last user has gone. u is the first
	// user.
	Stage(ctx context.Context, v Persistent, dir string, u User) error
	Unstage(ctx context.Context, v Persistent, dir string) error
	// Publish makes the staged volume available to one pod at target: a directory that the driver
	// creates, or a device file if v.Block is set. Only the directory above target exists. Unpublish
	// removes target.
	Publish(ctx context.Context, v Persistent, dir, target string, u User) error
	Unpublish(ctx context.Context, v Persistent, target string) error
	// Expand does the node's part of growing a volume in use to v.Size, and returns the new size in
	// bytes. target is a path at which the volume is published.
	Expand(ctx context.Context, v Persistent, dir, target string) (int64, error)
	// Stats measures a published volume.
	Stats(ctx context.Context, v Persistent, target string) (Stats, error)
}

// Errors by which a driver says what state a failed call has left.
var (
	// ErrNotStaged means that Stage has failed and is over. Unless the staging directory has files, there is nothing to unstage.
	ErrNotStaged = errors.New("the volume is not staged")
	// ErrStillStaged means that Unstage has failed, and that the volume's last pod may end regardless.
	ErrStillStaged = errors.New("the volume is still staged")
	// ErrInfeasible means that Expand cannot succeed with this size.
	ErrInfeasible = errors.New("the size is infeasible")
)
