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

// Disk holds the replicas. local.Replicas provides it.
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
	"`wherry volume promote` continues with the other copy, and `wherry restore` with a backup")

// localReplica is the node's replica of one volume. It remembers what the worker has last seen of the files and the device, and
// creates, grows and converts the files. Only the worker's goroutine uses it.
type localReplica struct {
	cfg          *Config
	handle, name string
	protocol     *protocolState
	delays       delays

	files local.Replica
	// unreadable is why files is unknown, or nil.
	unreadable error
	device     drbd.State
	// failed means that DRBD has given up the disk, and the replica has not been up to date since.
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

// observe follows an observation of the device. Only the worker changes the files of an attached replica.
func (l *localReplica) observe(device drbd.State) {
	if !device.Attached() || l.files.Kind != local.Replicated {
		l.inspect()
	}
	switch {
	case device.Disk == drbd.UpToDate:
		l.failed = false
	case device.Disk == drbd.Diskless && l.protocol.session.Session != replication.Session{}: // otherwise Attach was interrupted
		l.failed = true
	}
	if device.Disk > drbd.Diskless {
		l.files.Complete = device.Disk != drbd.Inconsistent
	}
	if !l.files.Complete || device.Promoted {
		l.askedAt = 0
	}
	l.device = device
}

func (l *localReplica) inspect() { l.files, l.unreadable = l.cfg.Disk.Inspect(l.handle) }

// adopt begins a new replication, which has the data of the primary's plain image. The device is detached.
func (l *localReplica) adopt(in input) error {
	if err := cmp.Or(l.unreadable, l.cfg.Storage.CheckOwner(in.volume)); err != nil {
		return err
	}
	// Without a stored record, the replica is of this replication, and a person has removed a damaged file.
	if l.files.Kind == local.Replicated && l.protocol.stored.ID != "" {
		if err := l.endFormerReplication(in); err != nil {
			return err
		}
	}
	return l.protocol.restart(in.replication)
}

// endFormerReplication deals with a replica from another replication of the volume. That replica may be stale or the newest, unless a
// person has chosen the volume's data. The epochs of another cluster tell nothing.
func (l *localReplica) endFormerReplication(in input) error {
	cfg := l.cfg
	r := in.replication
	primary := r.Primary == cfg.Node
	// A primary would spread stale data. A secondary may have the newest data, unless the new replication is the later.
	needsChoice := primary || r.Epoch <= l.protocol.stored.Record.Epoch
	switch {
	case needsChoice && !claims.Chosen(in.volume):
		return errors.New("the node's copy is from another replication of the volume, and may be stale: " +
			"`wherry volume list` shows the other copy, and `wherry volume replicate CLAIM --off` keeps the primary's copy")
	case primary && l.files.Complete:
		return cfg.Disk.MakePlain(l.handle)
	case !primary && !primaryServes(r):
		return errNoSource
	}
	return cfg.Storage.TrashData(in.volume)
}

// prepare reports whether the replica can be attached. Otherwise it takes a step towards that, or returns an obstacle.
// lock is the result of lockSession.
func (l *localReplica) prepare(ctx context.Context, in input, lock *os.File) (ready bool, err error) {
	if err := cmp.Or(l.unreadable, l.cfg.Storage.CheckOwner(in.volume)); err != nil {
		return false, err
	}
	if l.files.Kind == local.Replicated {
		return true, nil
	}
	if !l.protocol.current(in) {
		return false, waitFor("the node waits for the volume's record from the control plane")
	}
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	return false, l.delays.attempt("prepare", func() error {
		if l.protocol.stored.Record.Primary == l.cfg.Node {
			return l.preparePrimary(ctx, in, lock)
		}
		return l.prepareSecondary(ctx, in, lock)
	})
}

// preparePrimary creates the image of a new volume, and gives a plain image a new history.
func (l *localReplica) preparePrimary(ctx context.Context, in input, lock *os.File) error {
	cfg := l.cfg
	r := l.protocol.stored.Record
	missing := l.files.Kind == local.Missing
	used := metav1.HasAnnotation(in.volume.ObjectMeta, claims.HasData) || in.replication.Reports[r.Secondary].Complete
	hadData := used || r.InSync || r.Failed
	switch {
	case missing && claims.TransferOf(in.volume).BringsData():
		return waitFor("the volume's data have not arrived yet")
	case missing && hadData: // an empty image would overwrite the secondary
		return errNoImage
	case missing:
		if err := cfg.Storage.CheckTrashShare(in.volume); err != nil {
			return err
		}
		defer cfg.Storage.ReplicaChanged(l.name)
		return cfg.Disk.CreatePlain(ctx, l.handle, in.volume.Spec.Capacity.Storage().Value())
	case r.InSync:
		return l.protocol.endJoin(ctx, replicas.Start) // refused while the secondary can take over
	case r.Secondary != "" && !l.ownHistory:
		err := l.protocol.endJoin(ctx, replicas.Reject)
		l.ownHistory = err == nil
		return err
	}
	if pods, err := cfg.Mounts.Users(l.name); err != nil || len(pods) > 0 {
		return cmp.Or(err, errors.New("a pod still uses the volume without replication: stop the pod"))
	}
	err := cfg.Disk.AddMetadata(ctx, l.handle, lock)
	l.ownHistory = err != nil // the next plain image needs a Reject of its own
	return err
}

// prepareSecondary creates an empty replica, once the primary has data.
func (l *localReplica) prepareSecondary(ctx context.Context, in input, lock *os.File) error {
	if !in.replication.Reports[l.protocol.stored.Record.Primary].Complete {
		return waitFor("the primary has no data yet")
	}
	if l.files.Kind == local.Plain {
		if err := l.awaitPrimary(ctx, in); err != nil {
			return err
		}
		return l.cfg.Storage.TrashData(in.volume)
	}
	size, err := l.wantedSize(in)
	if err != nil {
		return err
	}
	return l.cfg.Disk.CreateEmpty(ctx, l.handle, size, claims.Description(in.volume), lock)
}

// makePlain converts the primary's detached replica to a local volume.
func (l *localReplica) makePlain(in input) error {
	if err := cmp.Or(l.unreadable, l.cfg.Storage.CheckOwner(in.volume)); err != nil {
		return err
	}
	switch {
	case l.files.Kind == local.Missing && metav1.HasAnnotation(in.volume.ObjectMeta, claims.HasData):
		return errNoImage
	case l.files.Kind == local.Replicated:
		if err := l.cfg.Disk.MakePlain(l.handle); err != nil {
			return err
		}
		l.inspect()
	}
	l.plainFor = claims.MakePlain(in.volume)
	return nil
}
