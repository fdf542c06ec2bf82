package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxAttempts limits the attempts to write the objects. A webhook may be down until the restore lets its pods start.
const maxAttempts = 12

// writeObjects creates and updates the objects of the plan. One object that is refused does not keep the others from returning,
// unless it is a limit for them.
func (a *attempt) writeObjects(ctx context.Context) error {
	saved, err := a.readObjects(ctx)
	if err != nil {
		return err
	}
	var notCreated, notUpdated error
	var lacksLimit bool
	for _, o := range saved {
		mustWait := lacksLimit && o.NeedsLimits()
		if ref, planned := find(a.Plan.Create, o); planned && !mustWait {
			err := a.create(ctx, o, ref)
			lacksLimit = lacksLimit || err != nil && o.IsLimit()
			notCreated = errors.Join(notCreated, about(o, err))
		}
		if _, planned := find(a.Plan.Returning(), o); planned {
			notUpdated = errors.Join(notUpdated, about(o, a.update(ctx, o)))
		}
	}
	err = errors.Join(notCreated, notUpdated, a.setOwners(ctx, saved))
	a.Attempts++
	switch {
	case err == nil && len(a.Plan.Returning()) == 0:
		a.enter(restorerecord.Done)
	case err == nil:
		a.enter(restorerecord.Switching)
	case a.Attempts >= maxAttempts:
		a.Mixed = len(a.Plan.Returning())+len(a.Inherited) > 0 // a missing object does no harm to the data
		a.end(restorerecord.Failed, err.Error())
	}
	return err
}

func find(refs []restorerecord.Ref, o savedobjects.Object) (restorerecord.Ref, bool) {
	i := slices.IndexFunc(refs, func(ref restorerecord.Ref) bool { return ref.Key == o.Key() })
	if i < 0 {
		return restorerecord.Ref{}, false
	}
	return refs[i], true
}

func about(o savedobjects.Object, err error) error {
	if err == nil {
		return nil
	}
	if messages.ParseRefusal(apierr.StatusOf(err).Message).Quota != "" {
		return fmt.Errorf("%v: %w; relax that ResourceQuota, and repeat the restore", o, err)
	}
	return fmt.Errorf("%v: %w", o, err)
}

// readObjects returns the objects of the plan's source.
func (a *attempt) readObjects(ctx context.Context) ([]savedobjects.Object, error) {
	var source backupcatalog.Namespace
	var err error
	if id := a.Plan.Source.Backup; id != "" {
		source, err = a.Repository.ReadNamespace(ctx, backupcatalog.NamespaceQuery{Name: a.namespace, LatestID: id})
	} else if id := a.Plan.Source.Restore; id != "" {
		source.Objects, err = restorerecord.Replaced(a.snap, id)
	}
	if err != nil {
		return nil, err
	}
	saved, err := savedobjects.Select(a.snap.Codec().Kinds(), source.Objects)
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Concat(a.Plan.Create, a.Plan.Update) {
		if !slices.ContainsFunc(saved, func(o savedobjects.Object) bool { return o.Key() == ref.Key }) {
			return nil, fmt.Errorf("%s can no longer be read from the restore point: was its definition removed?", ref.Name)
		}
	}
	return saved, nil
}

// errObsolete ends the writes of a restore that was cancelled or replaced, or whose namespace is gone, since its step began.
var errObsolete = apierr.New(apierr.ErrConflict, "the restore has ended meanwhile")

// present returns the latest version of an object, or nil.
func (a *attempt) present(ctx context.Context, key api.Key) (api.Object, error) {
	snap, err := a.Store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, err
	}
	logKey := api.Key{Resource: restorerecord.Resource, Name: a.namespace}
	was, _ := a.snap.Get(logKey)
	is, exists := snap.Get(logKey)
	if !exists || is.Revision != was.Revision {
		return nil, errObsolete
	}
	a.snap = snap
	if a.lostNamespace() {
		return nil, errObsolete
	}
	return snap.Lookup(key), nil
}

// maxConflicts limits the attempts to change an object whose controller writes it too.
const maxConflicts = 8

// change updates an object, and retries on conflict. An object that is gone needs no change.
func (a *attempt) change(ctx context.Context, key api.Key, write func(present api.Object) error) error {
	for conflicts := 0; ; conflicts++ {
		present, err := a.present(ctx, key)
		if err != nil || present == nil {
			return err
		}
		if err := write(present); !errors.Is(err, apierr.ErrConflict) || conflicts == maxConflicts {
			return apierr.IgnoreNotFound(err)
		}
	}
}

// create creates an object, unless it exists by now.
func (a *attempt) create(ctx context.Context, o savedobjects.Object, ref restorerecord.Ref) error {
	present, err := a.present(ctx, o.Key())
	if err == nil && present == nil {
		err = a.createMissing(ctx, o, ref)
	}
	if err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
		return err
	}
	if !o.IsDefaultAccount() {
		return nil
	}
	return a.change(ctx, o.Key(), func(present api.Object) error {
		next, err := o.Completed(present)
		if err != nil || next == nil {
			return err
		}
		return a.write.Restore(ctx, next)
	})
}

func (a *attempt) createMissing(ctx context.Context, o savedobjects.Object, ref restorerecord.Ref) error {
	obj, err := o.New()
	if err != nil {
		return err
	}
	if claim, isClaim := obj.(*corev1.PersistentVolumeClaim); isClaim && ref.Volume != "" {
		claim.Spec.VolumeName = ref.Volume
		if err := a.reserve(ctx, ref.Volume, o.Saved.(*corev1.PersistentVolumeClaim)); err != nil {
			return err
		}
	}
	reassigned, err := savedobjects.Create(ctx, a.write, obj)
	if err == nil && len(reassigned) > 0 {
		a.Warnings = append(a.Warnings,
			fmt.Sprintf("%v gets new values for %s, because the former are taken", o, strings.Join(reassigned, ", ")))
	}
	return err
}

// reserve lets the next claim with its former name have a released volume.
func (a *attempt) reserve(ctx context.Context, volume string, former *corev1.PersistentVolumeClaim) error {
	v := a.volume(volume)
	if v == nil || !claims.Reserved(v, former) {
		return fmt.Errorf("its volume %s was deleted, or has passed to another claim", volume)
	}
	next := v.DeepCopy()
	next.Spec.ClaimRef.UID = ""
	_, err := a.write.Update(ctx, next)
	return err
}

// update gives an object its saved template or data. The fields keep their managers, so the next apply has no conflict.
func (a *attempt) update(ctx context.Context, o savedobjects.Object) error {
	if savedobjects.IsServiceJob(o.Saved) {
		return a.replaceJob(ctx, o)
	}
	return a.change(ctx, o.Key(), func(present api.Object) error {
		next := o.Reverted(present)
		if next == nil {
			noteTemplate(a.Restore, o.String(), present)
			return nil
		}
		if err := restorerecord.KeepReplaced(ctx, a.Store, a.Point(), o.Key(), present); err != nil {
			return err
		}
		written, err := a.write.KeepOwners().Update(ctx, next)
		noteTemplate(a.Restore, o.String(), written)
		return err
	})
}

// replaceJob is update for a Job, whose template cannot change. The Job is missing if a leader has died between the two writes.
func (a *attempt) replaceJob(ctx context.Context, o savedobjects.Object) error {
	present, err := a.present(ctx, o.Key())
	if err != nil {
		return err
	}
	var next api.Object
	if present != nil {
		next = o.Reverted(present)
		if next == nil {
			return nil
		}
		if err := restorerecord.KeepReplaced(ctx, a.Store, a.Point(), o.Key(), present); err != nil {
			return err
		}
		options := metav1.NewPreconditionDeleteOptions(string(present.GetUID()))
		options.PropagationPolicy = new(metav1.DeletePropagationBackground)
		if err := a.write.Delete(ctx, o.Key(), *options); apierr.IgnoreNotFound(err) != nil {
			return err
		}
	}
	job, err := o.NewJob(next)
	if err != nil {
		return err
	}
	return a.write.Recreate(ctx, job)
}

// setOwners gives the created objects their former owners.
func (a *attempt) setOwners(ctx context.Context, saved []savedobjects.Object) (failed error) {
	uids := map[types.UID]types.UID{}
	for _, o := range saved {
		present, err := a.present(ctx, o.Key())
		if err != nil {
			return err
		}
		if present != nil {
			uids[o.Saved.GetUID()] = present.GetUID()
		}
	}
	for _, o := range saved {
		if _, created := find(a.Plan.Create, o); !created {
			continue
		}
		err := a.change(ctx, o.Key(), func(present api.Object) error {
			if next := o.Owned(present, uids); next != nil {
				return a.write.Restore(ctx, next)
			}
			return nil
		})
		failed = errors.Join(failed, about(o, err))
	}
	return failed
}
