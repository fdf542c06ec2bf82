package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxRevertID limits the ID of a revert, in bytes.
const maxRevertID = 255

// TakeSnapshot implements nodeservice.SnapshotData.
func (s *Storage) TakeSnapshot(ctx context.Context, r volumedata.SnapshotRequest) (volumedata.Snapshot, error) {
	if beneath.Check(r.Handle) != nil {
		return volumedata.Snapshot{}, apierr.BadRequest("handle %q: must be a file name", r.Handle)
	}
	unlock, err := s.snapshotLocks.Lock(ctx, r.Handle)
	if err != nil {
		return volumedata.Snapshot{}, err
	}
	defer unlock()
	stored, err := s.cfg.Local.Snapshot(r.Handle)
	if errors.Is(err, local.ErrNoSnapshot) {
		if err := s.takeSnapshot(ctx, r); err != nil {
			return volumedata.Snapshot{}, err
		}
		if stored, err = s.cfg.Local.Snapshot(r.Handle); err == nil {
			s.cfg.Log.Info("took a snapshot", "data", storedName(stored.Stored), "bytes", stored.Size, "method", stored.How,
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

func (s *Storage) takeSnapshot(ctx context.Context, r volumedata.SnapshotRequest) error {
	v := r.Volume
	if claims.Home(v) != s.cfg.Node {
		return apierr.Conflict("persistentvolumes", v.Name, fmt.Errorf("its data are not on node %s", s.cfg.Node))
	}
	ctx, done, err := s.ReadVolume(ctx, v)
	if err != nil {
		return err
	}
	defer done()
	h, err := s.hold(ctx, v.Name)
	if err != nil {
		return err
	}
	defer h.Release()
	if err := s.CheckOwner(v); err != nil {
		return err
	}
	about := claims.Description(v)
	about.Name = v.Name
	request := local.SnapshotRequest{
		Handle:   r.Handle,
		Source:   local.Source{Handle: claims.Handle(v), Pause: r.Pause, Cloned: h.Release},
		Claimed:  func() (int64, error) { return s.claimed(r.Claimed) },
		Reserved: s.cfg.StatusChanged.Send,
		About:    about,
	}
	switch has := s.cfg.Local.Has(claims.Handle(v)); {
	case !has && s.hadData(v):
		return apierr.New(apierr.ErrInvalid, "the data of volume %s are missing: `wherry volume list` shows whether they are in the "+
			"trash or on another node; otherwise `wherry backup restore` restores a backup", v.Name)
	case !has:
		request.EmptySize = v.Spec.Capacity.Storage().Value()
	case len(h.Pods) > 0 && r.Pause == 0:
		return s.used(v.Name, h.Pods)
	case len(h.Pods) > 0:
		request.Source.Mount = h.Dir
	}
	defer s.cfg.StatusChanged.Send()
	err = s.cfg.Local.TakeSnapshot(ctx, request)
	if errors.Is(err, local.ErrPauseTooShort) {
		err = fmt.Errorf("%w; the setting backup-max-pause limits the pause", err)
	}
	return dataError(v.Name, err)
}

// hadData reports whether a volume has been used, according to a request or to the node's own version of the volume.
func (s *Storage) hadData(v *corev1.PersistentVolume) bool {
	known, ok := get[*corev1.PersistentVolume](s, "", v.Name)
	return metav1.HasAnnotation(v.ObjectMeta, claims.HasData) || ok && metav1.HasAnnotation(known.ObjectMeta, claims.HasData)
}

// claimed returns the part of the driver's capacity that snapshots must leave alone: the sizes of the node's volumes, as the control
// plane or the node knows them, and the data without a volume.
func (s *Storage) claimed(inCluster int64) (int64, error) {
	known := claims.LocalUsage(slices.Values(list[*corev1.PersistentVolume](s)))[s.cfg.Node]
	orphans, err := s.orphans()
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
func (s *Storage) DeleteSnapshot(ctx context.Context, handle string) error {
	unlock, err := s.snapshotLocks.Lock(ctx, handle)
	if err != nil {
		return err
	}
	defer unlock()
	defer s.cfg.StatusChanged.Send()
	return snapshotError(handle, s.cfg.Local.DeleteSnapshot(handle))
}

// Snapshots implements nodeservice.SnapshotData.
func (s *Storage) Snapshots() ([]volumedata.Snapshot, error) {
	stored, err := s.cfg.Local.Snapshots()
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
func (s *Storage) OpenSnapshot(handle string) (io.WriterTo, string, func() error, error) {
	f, stored, err := s.cfg.Local.OpenSnapshot(handle)
	if err != nil {
		return nil, "", nil, snapshotError(handle, err)
	}
	return image{f}, stored.How, f.Close, nil
}

// RevertVolume implements nodeservice.SnapshotData. It acts only while the node's own version of the volume has the revert as its
// transfer. So pods wait meanwhile, and a delayed call cannot replace newer data.
func (s *Storage) RevertVolume(ctx context.Context, requested *corev1.PersistentVolume, snapshot, id string) error {
	if id == "" || len(id) > maxRevertID {
		return apierr.BadRequest("id: must have 1 to %d bytes", maxRevertID)
	}
	name := requested.Name
	origin := "revert/" + id
	done := func(v *corev1.PersistentVolume) bool { return s.cfg.Local.Origin(claims.Handle(v)) == origin }
	wanted := func(v *corev1.PersistentVolume) bool {
		return v.UID == requested.UID && claims.Home(v) == s.cfg.Node && (claims.TransferOf(v).Reverts(id) || done(v))
	}
	ended := apierr.Conflict("persistentvolumes", name, errors.New("the revert has ended, or has not reached the node yet"))
	v := s.awaitVolume(ctx, name, wanted)
	if v == nil {
		return ended
	}
	h, err := s.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	handle := claims.Handle(v)
	if err := s.cfg.Local.Complete(handle); err != nil || done(v) {
		return snapshotError(snapshot, err)
	}
	had := s.cfg.Local.Has(handle)
	if had && len(h.Pods) > 0 { // without data, pods are only waiting
		return s.used(name, h.Pods)
	}
	if err := s.checkRevert(v, snapshot); err != nil {
		return err
	}
	defer s.cfg.StatusChanged.Send()
	request := local.RevertRequest{
		Handle:   handle,
		Snapshot: snapshot,
		Size:     v.Spec.Capacity.Storage().Value(),
		Origin:   origin,
		About:    claims.Renamed(claims.Description(v), claims.ReplacedSuffix),
		Confirm: func() error {
			if now, ok := get[*corev1.PersistentVolume](s, "", name); !ok || !wanted(now) {
				return ended
			}
			return nil
		},
	}
	err = s.Replicas.Exclusive(ctx, handle, func() error { return s.cfg.Local.Revert(ctx, request) })
	switch {
	case errors.Is(err, apierr.ErrConflict), errors.Is(err, apierr.ErrUnavailable):
		return err
	case errors.Is(err, local.ErrNoSnapshot):
		return snapshotError(snapshot, err)
	case err != nil && (done(v) || had && !s.cfg.Local.Has(handle)): // the exchange has begun, so the failure is not final
		return apierr.Unavailable("%w", err)
	case err != nil:
		return dataError(name, err)
	}
	s.cfg.Log.Info("reverted a volume to a snapshot", "data", dataOf(v), "snapshot", snapshot)
	s.dataArrived(name)
	s.volumesChanged.Send() // Run describes the new data
	return nil
}

// checkRevert returns an error unless both the present data and the snapshot are the volume's to use.
func (s *Storage) checkRevert(v *corev1.PersistentVolume, snapshot string) error {
	if err := s.CheckOwner(v); err != nil {
		return err
	}
	stored, err := s.cfg.Local.Snapshot(snapshot)
	if err != nil {
		return snapshotError(snapshot, err)
	}
	source := snapshotSource(stored.Stored)
	was := source.Spec.ClaimRef
	is := v.Spec.ClaimRef
	if source.UID == v.UID || was != nil && is != nil && was.Namespace == is.Namespace {
		return nil
	}
	return apierr.Forbidden(volumedata.SnapshotResource, snapshot,
		errors.New("it has the data of another namespace: choose a snapshot of the claim's own namespace"))
}
