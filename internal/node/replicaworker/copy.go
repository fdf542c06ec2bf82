package replicaworker

import (
	"cmp"
	"context"
	"errors"
	"os"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// Disk holds the copies. local.Replicas provides it.
type Disk interface {
	Ready() error
	RecordFile(handle string) string
	Inspect(handle string) (local.Replica, error)
	CreatePlain(ctx context.Context, handle string, size int64) error
	AddMetadata(ctx context.Context, handle string, lock *os.File) error
	CreateEmpty(ctx context.Context, handle string, size int64, about any, lock *os.File) error
	MakePlain(handle string) error
	Grow(handle string, size int64) error

	Device(handle string, lock *os.File) drbd.Device
	DeviceSize(handle string) int64
	Percent(handle string) int
	Watch(ctx context.Context, changed func(handle string)) error

	Mounted(handle string) bool
	Sync(handle string) error
	Thaw(handle string) error
}

// errNoImage means that a primary has lost its data.
var errNoImage = errors.New("the volume's data are missing on this node: check that the right disk is mounted for volume-dir; " +
	"`wherry volume promote` continues with the other copy, and `wherry backup restore` with a backup")

// replicaCopy is what a worker has last seen of its copy.
type replicaCopy struct {
	local.Replica
	// unreadable is why Replica is unknown, or nil.
	unreadable error
	device     drbd.State
	// failed means that DRBD has given up the disk, and the copy has not been up to date since.
	failed bool
	// plainFor is the ID of the transfer for which the image has been made plain.
	plainFor string
	// ownHistory means that the secondary has been told to give up the history of the former data.
	ownHistory bool
	// askedAt is the epoch that awaitPrimary has begun, or 0.
	askedAt uint64
	// mayBeFrozen means that an earlier noded may have left the file system frozen.
	mayBeFrozen bool
}

// observeCopy follows an observation of the device. Only the worker changes the files of an attached copy.
func (w *worker) observeCopy(device drbd.State) {
	c := &w.copy
	if !device.Attached() || c.Kind != local.Replicated {
		w.inspect()
	}
	switch {
	case device.Disk == drbd.UpToDate:
		c.failed = false
	case device.Disk == drbd.Diskless && w.session.Session != replication.Session{}: // otherwise Attach was interrupted
		c.failed = true
	}
	if device.Disk > drbd.Diskless {
		c.Complete = device.Disk != drbd.Inconsistent
	}
	if !c.Complete || device.Promoted {
		c.askedAt = 0
	}
	c.device = device
}

func (w *worker) inspect() { w.copy.Replica, w.copy.unreadable = w.set.cfg.Disk.Inspect(w.handle) }

// adopt begins a new replication, which has the data of the primary's plain image. The device is detached.
func (w *worker) adopt(in input) error {
	r := in.replication
	if err := cmp.Or(w.copy.unreadable, w.set.cfg.Storage.CheckOwner(in.volume)); err != nil {
		return err
	}
	// Without a stored record, the copy is of this replication, and a person has removed a damaged file.
	if w.copy.Kind == local.Replicated && w.stored.ID != "" {
		if err := w.endFormerReplication(in); err != nil {
			return err
		}
	}
	w.memory = replication.Memory{}
	return w.storeRecord(r.ID, r.Record)
}

// endFormerReplication deals with a copy from another replication of the volume. That copy may be stale or the newest, unless a
// person has chosen the volume's data. The epochs of another cluster tell nothing.
func (w *worker) endFormerReplication(in input) error {
	cfg := w.set.cfg
	r := in.replication
	primary := r.Primary == cfg.Node
	// A primary would spread stale data. A secondary may have the newest data, unless the new replication is the later.
	needsChoice := primary || r.Epoch <= w.stored.Record.Epoch
	switch {
	case needsChoice && !claims.Chosen(in.volume):
		return errors.New("the node's copy is from another replication of the volume, and may be stale: " +
			"`wherry volume list` shows the other copy, and `wherry volume replicate CLAIM --off` keeps the primary's copy")
	case primary && w.copy.Complete:
		return cfg.Disk.MakePlain(w.handle)
	case !primary && !primaryServes(r):
		return errNoSource
	}
	return cfg.Storage.TrashData(in.volume)
}

// prepare reports whether the copy can be attached. Otherwise it takes a step towards that, or returns an obstacle.
func (w *worker) prepare(ctx context.Context, in input) (ready bool, err error) {
	if err := cmp.Or(w.copy.unreadable, w.set.cfg.Storage.CheckOwner(in.volume)); err != nil {
		return false, err
	}
	if w.copy.Kind == local.Replicated {
		return true, nil
	}
	if !w.current(in) {
		return false, waitFor("the node waits for the volume's record from the control plane")
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	return false, w.delays.attempt("prepare", func() error {
		if w.stored.Record.Primary == w.set.cfg.Node {
			return w.preparePrimary(ctx, in)
		}
		return w.prepareSecondary(ctx, in)
	})
}

// preparePrimary creates the image of a new volume, and gives a plain image a new history.
func (w *worker) preparePrimary(ctx context.Context, in input) error {
	cfg := w.set.cfg
	r := w.stored.Record
	missing := w.copy.Kind == local.Missing
	used := metav1.HasAnnotation(in.volume.ObjectMeta, claims.HasData) || in.replication.Reports[r.Secondary].Complete
	hadData := used || r.InSync || r.Failed
	switch {
	case missing && claims.TransferOf(in.volume).BringsData():
		return waitFor("the volume's data have not arrived yet")
	case missing && hadData: // an empty image would overwrite the secondary
		return errNoImage
	case missing:
		defer cfg.Storage.ReplicaChanged(w.name)
		return cfg.Disk.CreatePlain(ctx, w.handle, in.volume.Spec.Capacity.Storage().Value())
	case r.InSync:
		return w.endJoin(ctx, replicas.Start) // refused while the secondary can take over
	case r.Secondary != "" && !w.copy.ownHistory:
		err := w.endJoin(ctx, replicas.Reject)
		w.copy.ownHistory = err == nil
		return err
	}
	if pods, err := cfg.Mounts.Users(w.name); err != nil || len(pods) > 0 {
		return cmp.Or(err, errors.New("a pod still uses the volume without replication: stop the pod"))
	}
	err := cfg.Disk.AddMetadata(ctx, w.handle, w.lock)
	w.copy.ownHistory = err != nil // the next plain image needs a Reject of its own
	return err
}

// prepareSecondary creates an empty copy, once the primary has data.
func (w *worker) prepareSecondary(ctx context.Context, in input) error {
	if !in.replication.Reports[w.stored.Record.Primary].Complete {
		return waitFor("the primary has no data yet")
	}
	if w.copy.Kind == local.Plain {
		if err := w.awaitPrimary(ctx, in); err != nil {
			return err
		}
		return w.set.cfg.Storage.TrashData(in.volume)
	}
	size, err := w.wantedSize(in)
	if err != nil {
		return err
	}
	return w.set.cfg.Disk.CreateEmpty(ctx, w.handle, size, claims.Description(in.volume), w.lock)
}

// makePlain converts the primary's detached copy to a local volume.
func (w *worker) makePlain(in input) error {
	if err := cmp.Or(w.copy.unreadable, w.set.cfg.Storage.CheckOwner(in.volume)); err != nil {
		return err
	}
	switch {
	case w.copy.Kind == local.Missing && metav1.HasAnnotation(in.volume.ObjectMeta, claims.HasData):
		return errNoImage
	case w.copy.Kind == local.Replicated:
		if err := w.set.cfg.Disk.MakePlain(w.handle); err != nil {
			return err
		}
		w.inspect()
	}
	w.copy.plainFor = claims.MakePlain(in.volume)
	return nil
}
