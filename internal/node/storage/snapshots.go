package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/replicaworker"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxRevertID limits the ID of a revert, in bytes.
const maxRevertID = 255

// Snapshots implements nodeservice.SnapshotData.
type Snapshots struct {
	node          string
	local         *local.Driver
	statusChanged wake.Signal
	log           *slog.Logger
	assigned      *assigned
	guard         *guard
	replicas      *replicaworker.Set

	locks keyed.Locks // by handle, while a snapshot is taken or deleted
}

// TakeSnapshot implements nodeservice.SnapshotData.
func (s *Snapshots) TakeSnapshot(ctx context.Context, r volumedata.SnapshotRequest) (volumedata.Snapshot, error) {
	if beneath.Check(r.Handle) != nil {
		return volumedata.Snapshot{}, apierr.BadRequest("handle %q: must be a file name", r.Handle)
	}
	unlock, err := s.locks.Lock(ctx, r.Handle)
	if err != nil {
		return volumedata.Snapshot{}, err
	}
	defer unlock()
	stored, err := s.local.Snapshots.Get(r.Handle)
	if errors.Is(err, local.ErrNoSnapshot) {
		if err := s.takeSnapshot(ctx, r); err != nil {
			return volumedata.Snapshot{}, err
		}
		if stored, err = s.local.Snapshots.Get(r.Handle); err == nil {
			s.log.Info("took a snapshot", "data", storedName(stored.Stored), "bytes", stored.Size, "method", stored.How,
				"paused", stored.Paused)
		}
	}
	if err != nil {
		return volumedata.Snapshot{}, snapshotError(r.Handle, err)
	}
	snapshot := describeSnapshot(stored)
	if snapshot.Volume != r.Volume.Name {
		return volumedata.Snapshot{}, apierr.New(apierr.ErrInvalid, "the snapshot %s exists, and is of another volume", r.Handle)
	}
	return snapshot, nil
}

func (s *Snapshots) takeSnapshot(ctx context.Context, r volumedata.SnapshotRequest) error {
	v := r.Volume
	if claims.Home(v) != s.node {
		return apierr.Conflict("persistentvolumes", v.Name, fmt.Errorf("its data are not on node %s", s.node))
	}
	ctx, done, err := s.replicas.Read(ctx, claims.Handle(v))
	if err != nil {
		return err
	}
	defer done()
	h, err := s.guard.hold(ctx, v.Name)
	if err != nil {
		return err
	}
	defer h.Release()
	if err := s.guard.checkOwner(v); err != nil {
		return err
	}
	if err := s.guard.checkTrashShare(v); err != nil { // an editor can cause a revert, which adds to the trash
		return dataError(v.Name, err)
	}
	about := claims.Description(v)
	about.Name = v.Name
	request := local.SnapshotRequest{
		Handle:   r.Handle,
		Source:   local.Source{Handle: claims.Handle(v), Pause: r.Pause, Cloned: h.Release},
		Claimed:  func() (int64, error) { return s.claimed(r.Claimed) },
		Reserved: s.statusChanged.Send,
		About:    about,
	}
	switch has := s.local.Has(claims.Handle(v)); {
	case !has && s.assigned.hadData(v):
		return apierr.New(apierr.ErrInvalid, "the data of volume %s are missing: `wherry volume list` shows whether they are in the "+
			"trash or on another node; otherwise `wherry restore` restores a backup", v.Name)
	case !has:
		request.EmptySize = v.Spec.Capacity.Storage().Value()
	case len(h.Pods) > 0 && r.Pause == 0:
		return s.guard.used(v.Name, h.Pods)
	case len(h.Pods) > 0:
		request.Source.Mount = h.Dir
	}
	defer s.statusChanged.Send()
	err = s.local.Snapshots.Take(ctx, request)
	if errors.Is(err, local.ErrPauseTooShort) {
		err = fmt.Errorf("%w; the setting backup-max-pause limits the pause", err)
	}
	return dataError(v.Name, err)
}

// claimed returns the part of the driver's capacity that snapshots must leave alone: the sizes of the node's volumes, as the control
// plane or the node knows them, and the data without a volume.
func (s *Snapshots) claimed(inCluster int64) (int64, error) {
	known := claims.LocalUsage(slices.Values(list[*corev1.PersistentVolume](s.assigned)))[s.node]
	orphans, err := s.guard.orphans()
	return max(inCluster, known) + local.SizeOf(orphans), err
}

// snapshotSource returns the volume of a snapshot as it was described then, as far as the description is readable.
func snapshotSource(stored local.Stored) *corev1.PersistentVolume {
	v := Described(stored)
	var about metav1.PartialObjectMetadata
	if err := json.Unmarshal(stored.About, &about); err == nil {
		v.Name = cmp.Or(about.Name, v.Name)
	}
	return v
}

func describeSnapshot(stored local.StoredSnapshot) volumedata.Snapshot {
	v := snapshotSource(stored.Stored)
	claim := cmp.Or(v.Spec.ClaimRef, &corev1.ObjectReference{})
	return volumedata.Snapshot{
		Handle:      stored.Handle,
		Volume:      v.Name,
		Namespace:   claim.Namespace,
		Claim:       claim.Name,
		Taken:       stored.Taken,
		Size:        stored.Capacity,
		Used:        stored.Size,
		Consistency: stored.How,
		Paused:      stored.Paused,
	}
}

// snapshotError gives an error about a snapshot its API error kind. Only a missing snapshot is NotFound.
func snapshotError(handle string, err error) error {
	switch {
	case errors.Is(err, local.ErrNoSnapshot):
		return apierr.NotFound(volumedata.SnapshotResource, handle)
	case err != nil:
		return apierr.Unavailable("%w", err)
	}
	return nil
}

// DeleteSnapshot implements nodeservice.SnapshotData. It waits for a call that is taking the snapshot.
func (s *Snapshots) DeleteSnapshot(ctx context.Context, handle string) error {
	unlock, err := s.locks.Lock(ctx, handle)
	if err != nil {
		return err
	}
	defer unlock()
	defer s.statusChanged.Send()
	return snapshotError(handle, s.local.Snapshots.Delete(handle))
}

// Snapshots implements nodeservice.SnapshotData.
func (s *Snapshots) Snapshots() ([]volumedata.Snapshot, error) {
	stored, err := s.local.Snapshots.List()
	if err != nil {
		return nil, apierr.Unavailable("%w", err)
	}
	var snapshots []volumedata.Snapshot
	for _, snapshot := range stored {
		snapshots = append(snapshots, describeSnapshot(snapshot))
	}
	return snapshots, nil
}

// OpenSnapshot implements nodeservice.SnapshotData.
func (s *Snapshots) OpenSnapshot(handle string) (io.WriterTo, string, func() error, error) {
	f, stored, err := s.local.Snapshots.Open(handle)
	if err != nil {
		return nil, "", nil, snapshotError(handle, err)
	}
	return image{f}, stored.How, f.Close, nil
}

// RevertVolume implements nodeservice.SnapshotData. It acts only while the node's own version of the volume has the revert as its
// transfer. So pods wait meanwhile, and a delayed call cannot replace newer data.
func (s *Snapshots) RevertVolume(ctx context.Context, requested *corev1.PersistentVolume, snapshot, id string) error {
	if id == "" || len(id) > maxRevertID {
		return apierr.BadRequest("id: must have 1 to %d bytes", maxRevertID)
	}
	name := requested.Name
	origin := "revert/" + id
	done := func(v *corev1.PersistentVolume) bool { return s.local.Images.Origin(claims.Handle(v)) == origin }
	wanted := func(v *corev1.PersistentVolume) bool {
		if v.UID != requested.UID || claims.Home(v) != s.node {
			return false
		}
		return claims.TransferOf(v).Reverts(id) || done(v) // a repeated call succeeds, even after the transfer has ended
	}
	ended := apierr.Conflict("persistentvolumes", name, errors.New("the revert has ended, or has not reached the node yet"))
	v := s.assigned.awaitVolume(ctx, name, wanted)
	if v == nil {
		return ended
	}
	h, err := s.guard.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	handle := claims.Handle(v)
	if err := s.local.Images.Complete(handle); err != nil || done(v) {
		return snapshotError(snapshot, err)
	}
	had := s.local.Has(handle)
	if had && len(h.Pods) > 0 { // without data, pods are only waiting
		return s.guard.used(name, h.Pods)
	}
	if err := s.checkRevert(v, snapshot); err != nil {
		return err
	}
	defer s.statusChanged.Send()
	request := local.RevertRequest{
		Handle:   handle,
		Snapshot: snapshot,
		Size:     v.Spec.Capacity.Storage().Value(),
		Origin:   origin,
		About:    claims.Renamed(s.guard.described(v), claims.ReplacedSuffix),
		Confirm: func() error {
			if now, ok := get[*corev1.PersistentVolume](s.assigned, "", name); !ok || !wanted(now) {
				return ended
			}
			return nil
		},
	}
	err = s.replicas.Exclusive(ctx, handle, func() error { return s.local.Snapshots.Revert(ctx, request) })
	exchangeBegan := func() bool {
		if done(v) { // the new data are in place
			return true
		}
		return had && !s.local.Has(handle) // the former data are in the trash
	}
	switch {
	case errors.Is(err, apierr.ErrConflict), errors.Is(err, apierr.ErrUnavailable):
		return err
	case errors.Is(err, local.ErrNoSnapshot):
		return snapshotError(snapshot, err)
	case err != nil && exchangeBegan(): // the failure is not final: the next call completes the exchange
		return apierr.Unavailable("%w", err)
	case err != nil:
		return dataError(name, err)
	}
	s.log.Info("reverted a volume to a snapshot", "data", dataOf(v), "snapshot", snapshot)
	s.assigned.dataArrived(name)
	s.assigned.volumesChanged.Send() // Storage.Run describes the new data
	return nil
}

// checkRevert returns an error unless both the present data and the snapshot are the volume's to use.
func (s *Snapshots) checkRevert(v *corev1.PersistentVolume, snapshot string) error {
	if err := s.guard.checkOwner(v); err != nil {
		return err
	}
	stored, err := s.local.Snapshots.Get(snapshot)
	if err != nil {
		return snapshotError(snapshot, err)
	}
	source := snapshotSource(stored.Stored)
	was := source.Spec.ClaimRef
	is := v.Spec.ClaimRef
	// Data stay in their namespace: a revert must not show them to the users of another namespace.
	ownSnapshot := source.UID == v.UID
	sameNamespace := was != nil && is != nil && was.Namespace == is.Namespace
	if ownSnapshot || sameNamespace {
		return nil
	}
	return apierr.Forbidden(volumedata.SnapshotResource, snapshot,
		errors.New("it has the data of another namespace: choose a snapshot of the claim's own namespace"))
}
