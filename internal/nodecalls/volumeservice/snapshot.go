package volumeservice

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// installTimeout limits the wait for the definitions of snapshots.
	installTimeout = 5 * time.Minute
	// snapshotRetries is for how many looks in a row a snapshot may have a problem. The cluster repeats a failed call to a node.
	snapshotRetries = 20
)

// SnapshotVolume implements wherryv1.VolumesServer.
func (s *Service) SnapshotVolume(r *wherryv1.SnapshotVolumeRequest, stream wherryv1.Volumes_SnapshotVolumeServer) error {
	created := false
	send := func(p *wherryv1.Progress) error {
		return stream.Send(&wherryv1.SnapshotVolumeResponse{Progress: p, Created: created})
	}
	return s.serveLong(stream.Context(), r, send, func(ctx context.Context, c *call) error {
		mayCreate := c.authorize(snapshotTarget(snapshots.Resource, c.Namespace, ""), "create")
		if err := cmp.Or(checkName("snapshot", r.GetSnapshot()), mayCreate); err != nil {
			return err
		}
		snap, err := snapshotter{c}.startSnapshot(ctx, r.GetClaim(), r.GetSnapshot())
		if err != nil {
			return err
		}
		created = !c.ValidateOnly
		c.progress.begin()
		if c.ValidateOnly {
			return nil
		}
		return snapshotter{c}.awaitSnapshot(ctx, snap)
	})
}

// snapshotTarget names objects of snapshots.Resource or snapshots.ContentResource.
func snapshotTarget(resource, namespace, name string) api.Target {
	plural, _, _ := strings.Cut(resource, ".")
	return api.Target{Group: snapshots.Group, Version: "v1", Resource: plural, Namespace: namespace, Name: name}
}

// listTyped returns snapshots or contents, which the caller must not change.
func listTyped[T any, P interface {
	*T
	metav1.ObjectMetaAccessor
}](ctx context.Context, c *call, t api.Target) ([]P, error) {
	objects, err := c.objects.List(ctx, t, api.Selection{})
	if err != nil {
		return nil, err
	}
	all := make([]P, len(objects))
	for i, obj := range objects {
		if all[i], err = snapshots.Typed[T, P](obj.(*api.Dynamic)); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// snapshotter is a call of SnapshotVolume.
type snapshotter struct{ *call }

// startSnapshot creates a snapshot of a claim, unless an earlier call with the same request_id has done so. It needs only the rights
// of the role edit. After a mere check, it returns nil.
func (c snapshotter) startSnapshot(ctx context.Context, claimName, name string) (metav1.Object, error) {
	claim, _, err := c.Local(ctx, claimName)
	volumeIsHidden := claim != nil && apierrors.IsForbidden(err) // the controller checks the volume too
	if err != nil && !volumeIsHidden {
		return nil, err
	}
	existing, err := c.objects.List(ctx, snapshotTarget(snapshots.Resource, c.Namespace, ""), api.Selection{})
	if apierrors.IsNotFound(err) {
		err = c.defineSnapshots(ctx, claimName)
		if c.ValidateOnly {
			return nil, err
		}
	}
	if err != nil {
		return nil, err
	}
	earlier, err := requested(c.request, existing)
	if err != nil {
		return nil, err
	}
	if len(earlier) > 0 {
		return earlier[0], nil
	}
	wanted := snapshots.New(c.Namespace, name, claimName)
	transfers.SetRequest(&wanted.ObjectMeta, c.request, "")
	var created api.Object
	if c.ValidateOnly {
		err = c.objects.CheckCreate(ctx, snapshots.Object(wanted))
	} else {
		created, err = c.objects.Create(ctx, snapshots.Object(wanted))
	}
	if apierrors.IsAlreadyExists(err) {
		return nil, apierr.New(apierr.ErrAlreadyExists,
			"snapshot %s exists: choose another name, or run `wherry -n %s delete volumesnapshot %[1]s`", name, c.Namespace)
	}
	return created, err
}

// defineSnapshots has the cluster install the definitions, and waits for them.
func (c snapshotter) defineSnapshots(ctx context.Context, claim string) (err error) {
	const remedy = "remove the setting volume-snapshots from the ConfigMap kube-system/wherry, or install the definitions by hand"
	config, unread := c.objects.Get(ctx,
		api.Target{Version: "v1", Resource: "configmaps", Namespace: settings.Key.Namespace, Name: settings.Key.Name})
	if unread == nil && settings.Of(config.(*corev1.ConfigMap)).VolumeSnapshots == settings.SnapshotsOff {
		return transfers.Refuse(transfers.Missing, "the cluster may not install the definitions of VolumeSnapshots: %s", remedy)
	}
	if c.ValidateOnly {
		return nil
	}
	if err := c.markClaim(ctx, claim, true); err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
		defer cancel()
		err = errors.Join(err, c.markClaim(ctx, claim, false))
	}()
	c.Report.Show("waiting for the definitions of VolumeSnapshots, unless the setting volume-snapshots forbids them")
	c.progress.begin()
	defer c.Report.Show("")
	ctx, cancel := context.WithTimeout(ctx, installTimeout)
	defer cancel()
	for wake.Sleep(ctx, transfers.FollowInterval) {
		_, err := c.objects.List(ctx, snapshotTarget(snapshots.Resource, c.Namespace, ""), api.Selection{})
		if !apierrors.IsNotFound(err) && ctx.Err() == nil {
			return err
		}
	}
	return transfers.Refuse(transfers.Missing,
		"the cluster has not installed the definitions of VolumeSnapshots (%w): an administrator may have to %s", ctx.Err(), remedy)
}

// markClaim adds or removes the annotation snapshots.Wanted of a claim.
func (c snapshotter) markClaim(ctx context.Context, name string, wanted bool) error {
	const maxConflicts = 8
	for attempt := 1; ; attempt++ {
		claim, err := c.Claim(ctx, name)
		if err != nil {
			return err
		}
		delete(claim.Annotations, snapshots.Wanted)
		if wanted {
			metav1.SetMetaDataAnnotation(&claim.ObjectMeta, snapshots.Wanted, "true")
		}
		if _, err := c.objects.Update(ctx, claim); !apierrors.IsConflict(err) || attempt == maxConflicts {
			return err
		}
	}
}

// awaitSnapshot waits until a snapshot is ready. It deletes a snapshot that cannot be taken, which might otherwise be taken much later.
func (c snapshotter) awaitSnapshot(ctx context.Context, created metav1.Object) error {
	name := created.GetName()
	for failures := 0; ; wake.Sleep(ctx, transfers.FollowInterval) {
		var snap *snapshots.Snapshot
		obj, err := c.objects.Get(ctx, snapshotTarget(snapshots.Resource, c.Namespace, name))
		if err == nil {
			snap, err = snapshots.Typed[snapshots.Snapshot](obj.(*api.Dynamic))
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case apierrors.IsNotFound(err), err == nil && snap.UID != created.GetUID(), err == nil && snap.DeletionTimestamp != nil:
			return transfers.Refuse(transfers.Failed, "snapshot %s was deleted meanwhile", name)
		case apierrors.IsForbidden(err):
			return err
		case err != nil:
			c.Report.Show(err.Error())
		case snapshots.Ready(snap):
			return nil
		case snapshots.Problem(snap) == "":
			failures = 0
			c.Report.Show("")
		case failures < snapshotRetries:
			failures++
			c.Report.Show(snapshots.Problem(snap))
		case !snapshots.Time(snap).IsZero(): // its node may come back with the data
			return transfers.Refuse(transfers.NoData, "snapshot %s was taken, but cannot be used now: %s", name, snapshots.Problem(snap))
		default:
			failure := transfers.Refuse(transfers.Failed,
				"no snapshot of claim %s was taken: %s", snapshots.ClaimOf(snap), snapshots.Problem(snap))
			only := metav1.NewPreconditionDeleteOptions(string(snap.UID))
			return errors.Join(failure, c.objects.Delete(ctx, snapshots.Key(c.Namespace, name), *only))
		}
	}
}
