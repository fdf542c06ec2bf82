package autorollback

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// refusalTime is how long a snapshot may be refused. The default class is created a moment after the definitions.
const refusalTime = 20 * time.Second

// point makes and restores the copy of the claims from before an update: a VolumeSnapshot of each claim. The planner decides when,
// and knows nothing of snapshots and transfers. point notes its progress in Update.Volumes, and returns the writes that it needs.
// Whether a point can be restored is decided in package rollback.
type point struct{ seen *observation }

// check returns why the claims of an ordinal could not be copied, as far as that shows while its pods run.
func (p point) check(u *rollback.Update, ordinal int) error {
	volumes, err := p.volumesOf(u, ordinal)
	if err != nil {
		return err
	}
	state := p.seen.state
	for _, v := range volumes {
		switch {
		case v.Snapshot == "":
			continue
		case !rollback.NodeReady(claims.Home(p.seen.VolumeOf(v.Claim, state.Lookup)), state.Lookup):
			return fmt.Errorf("the node of claim %s is not ready", v.Claim)
		case !snapshots.Defined(state):
			return errors.New("the cluster has no VolumeSnapshots: " + snapshots.InstallAdvice)
		}
		if err := cmp.Or(p.seen.checkSnapshot(v.Claim), p.checkTrash(v.Claim)); err != nil {
			return fmt.Errorf("a snapshot of claim %s is refused: %w", v.Claim, err)
		}
	}
	return nil
}

// checkTrash returns an error if the namespace's protected data on a claim's node exceed a quota. Each revert adds to these data, so a
// user could otherwise fill the node by updates that fail.
func (p point) checkTrash(name string) error {
	state := p.seen.state
	key := api.Key{Resource: "persistentvolumeclaims", Namespace: p.seen.GetNamespace(), Name: name}
	claim, claimErr := store.Get[*corev1.PersistentVolumeClaim](state, key)
	node, nodeErr := store.Get[*corev1.Node](state, api.Key{Resource: "nodes", Name: claims.Home(p.seen.VolumeOf(name, state.Lookup))})
	quotas, quotaErr := store.List[*corev1.ResourceQuota](state, "resourcequotas", key.Namespace)
	if err := cmp.Or(claimErr, nodeErr, quotaErr); err != nil {
		return err
	}
	if excess, quota := claims.QuotaExcess(slices.Values(quotas), claim, node); excess > 0 {
		return fmt.Errorf("quota %s is exceeded on node %s, where %s", quota, node.Name, messages.SpaceProtected())
	}
	return nil
}

// beginMake adds the claims of u.Ordinal, whose pods have ended.
func (p point) beginMake(u *rollback.Update) error {
	volumes, err := p.volumesOf(u, u.Ordinal)
	u.Volumes = append(u.Volumes, volumes...)
	return err
}

// volumesOf returns the volumes that need a snapshot before an ordinal is updated, or why they cannot get one now.
func (p point) volumesOf(u *rollback.Update, ordinal int) ([]rollback.Volume, error) {
	old := p.seen.template(u.From)
	template := p.seen.template(u.To)
	if template == nil {
		return nil, fmt.Errorf("revision %s was deleted", u.To)
	}
	names, err := p.seen.Writes(template, ordinal)
	if err != nil {
		return nil, err
	}
	var volumes []rollback.Volume
	for _, claim := range names {
		v := p.seen.VolumeOf(claim, p.seen.state.Lookup)
		switch {
		case v == nil && old != nil && p.seen.UsesClaim(old, ordinal, claim):
			return nil, fmt.Errorf("claim %s has no volume yet", claim)
		case v == nil:
			volumes = append(volumes, rollback.Volume{Ordinal: ordinal, Claim: claim})
			continue
		case claims.TransferOf(v).Active():
			return nil, fmt.Errorf("claim %s is getting other data", claim)
		case claims.HoldOf(v).Unsettled():
			return nil, fmt.Errorf("claim %s is waiting until its newest data are known", claim)
		}
		volumes = append(volumes, rollback.Volume{
			Ordinal:  ordinal,
			Claim:    claim,
			Name:     v.Name,
			Snapshot: fmt.Sprintf("%s-update-%s%d", strings.TrimRight(claim[:min(len(claim), 200)], "-."), p.seen.id, len(volumes)),
			Transfer: claims.TransferOf(v).ID,

			OtherVersion: ranOtherVersion(v, old),
		})
	}
	return volumes, nil
}

// ranOtherVersion reports whether the containers of a template, which may be nil, have last run on a held volume with other images.
// Other containers do not count: the hold keeps the entry of a finished Job for ever.
func ranOtherVersion(v *corev1.PersistentVolume, t *corev1.PodTemplateSpec) bool {
	if t == nil {
		return false
	}
	var images []string
	for _, c := range slices.Concat(t.Spec.InitContainers, t.Spec.Containers) {
		images = append(images, c.Name+"="+c.Image)
	}
	return len(claims.OtherImages(claims.HoldOf(v).Images, images)) > 0
}

// making is the progress of a point that is being made.
type making struct {
	// take lists the snapshots to create.
	take []rollback.Volume
	// missing says what is awaited. It is nil once the point is complete.
	missing error
}

// stepMake takes the next step after beginMake. An error is final.
func (p point) stepMake(u *rollback.Update) (making, error) {
	var m making
	for i := range u.Volumes {
		v := &u.Volumes[i]
		if v.Snapshot == "" || v.Content != "" {
			continue
		}
		data, err := snapshots.Find(p.seen.state, p.seen.GetNamespace(), v.Snapshot)
		switch {
		case err == nil && data.Volume == v.Name:
			v.Content = data.Content
			v.Taken = p.seen.timestamp()
			continue
		case err == nil:
			return making{}, fmt.Errorf("snapshot %s is of another volume", v.Snapshot)
		case errors.Is(err, apierr.ErrNotFound):
			m.take = append(m.take, *v)
		case p.gaveUp(v.Snapshot, u.Since):
			return making{}, fmt.Errorf("the snapshot of claim %s has failed: %w", v.Claim, err)
		}
		m.missing = fmt.Errorf("the snapshot of claim %s was not taken in time: %w", v.Claim, err)
	}
	return m, nil
}

// gaveUp reports whether the driver has stopped trying to take a snapshot.
func (p point) gaveUp(name string, requested time.Time) bool {
	s, err := snapshots.Get(p.seen.state, p.seen.GetNamespace(), name)
	if err != nil {
		return false
	}
	content, err := snapshots.GetContent(p.seen.state, snapshots.ContentName(s))
	if err != nil {
		return snapshots.Problem(s) != "" && p.seen.elapsed(requested) > refusalTime
	}
	return snapshots.Failed(content) || !snapshots.Local(content)
}

// beginRestore notes the last transfer of each volume, so that stepRestore can tell its own transfers from earlier transfers.
func (p point) beginRestore(u *rollback.Update) {
	for i, v := range u.Volumes {
		if pv := p.seen.VolumeOf(v.Claim, p.seen.state.Lookup); pv != nil {
			u.Volumes[i].Transfer = claims.TransferOf(pv).ID
		}
	}
}

// restoring is the progress of a point that is being restored.
type restoring struct {
	// revert lists the volumes to write.
	revert []*corev1.PersistentVolume
	// problem says why a claim does not return. failed means that an attempt has just failed, and can be repeated.
	problem error
	failed  bool
	done    bool
}

// stepRestore takes the next step after beginRestore. A claim that cannot return does not hold up the other claims.
func (p point) stepRestore(u *rollback.Update) restoring {
	r := restoring{done: true}
	for i := range u.Volumes {
		v := &u.Volumes[i]
		if v.Snapshot == "" || v.Reverted {
			continue
		}
		err := p.revertVolume(v, &r)
		r.problem = cmp.Or(r.problem, err)
		r.done = r.done && v.Reverted
	}
	return r
}

// revertVolume takes the next step of a volume's revert.
func (p point) revertVolume(v *rollback.Volume, r *restoring) error {
	var t claims.Transfer
	if pv := p.seen.VolumeOf(v.Claim, p.seen.state.Lookup); pv != nil && pv.Name == v.Name {
		t = claims.TransferOf(pv)
	}
	switch {
	case t.ID == "" || t.ID == v.Transfer:
		next, err := p.seen.BeginRevert(*v, p.seen.state)
		if err == nil {
			r.revert = append(r.revert, next)
		}
		return err
	case t.Kind != claims.Revert || t.Content != v.Content:
		return fmt.Errorf("claim %s was moved, or has got other data, during the rollback", v.Claim)
	case t.State == claims.Failed:
		v.Transfer = t.ID
		r.failed = true
		return fmt.Errorf("the revert of claim %s has failed: %s", v.Claim, t.Problem)
	}
	v.Reverted = t.State == claims.Done
	return nil
}

// newSnapshot returns the request for a snapshot. It has no owner: it may hold the only good data of a workload that is deleted.
func newSnapshot(w rollback.Workload, v rollback.Volume) api.Object {
	s := snapshots.New(w.GetNamespace(), v.Snapshot, v.Claim)
	s.Annotations = map[string]string{rollback.SnapshotOf: w.String()}
	return snapshots.Object(s)
}
