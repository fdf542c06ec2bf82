package apiserver

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/store"
)

// Delete implements api.Resources.
func (s *Server) Delete(ctx context.Context, u api.User, t api.Target, o metav1.DeleteOptions) (api.Deletion, error) {
	k, err := s.authorizedKind(u, t, "delete")
	if err != nil {
		return api.Deletion{}, err
	}
	if err := checkDelete(o); err != nil {
		return api.Deletion{}, err
	}
	d, err := s.writer.delete(ctx, u, k, t, o)
	if err == nil {
		d.Warnings = append(d.Warnings, deleteWarnings(k, o)...)
		d.Value, err = s.toRequestVersion(ctx, k, d.Value, nil)
	}
	return d, err
}

// deleteWarnings returns warnings about dependents that a delete leaves behind,
// and about deprecated kinds.
func deleteWarnings(k *api.Kind, o metav1.DeleteOptions) []string {
	if k.Deprecated != "" {
		return []string{k.Deprecated}
	}
	if k.OrphansWarning == "" || o.PropagationPolicy != nil || o.OrphanDependents != nil { //nolint:staticcheck // old clients send it
		return nil
	}
	return []string{k.OrphansWarning}
}

// delete deletes an object. requested is the kind in the request version.
func (s *storeWriter) delete(
	ctx context.Context, u api.User, requested *api.Kind, t api.Target, o metav1.DeleteOptions,
) (d api.Deletion, err error) {
	k := requested.Stored()
	w := api.WriteOptions{DryRun: slices.Contains(o.DryRun, metav1.DryRunAll)}
	asked := s.request(u, requested, admission.Delete, "", w)
	o.TypeMeta = optionsType("DeleteOptions")
	asked.Options = &o
	key := k.Key(t.Namespace, t.Name)
	err = s.attempt(ctx, key, func(snap *store.Snapshot) (bool, error) {
		r, ok := snap.Get(key)
		if !ok {
			return false, apierr.NotFound(k.KeyResource(), t.Name)
		}
		old, err := s.codec.DecodeAs(k, r)
		if err != nil {
			return false, err
		}
		if err := deletable(k, r, o); err != nil {
			return false, err
		}
		asked.Old = old
		asked.Snapshot = snap
		changes, err := admitted(ctx, s.admit, asked)
		if err != nil {
			return false, err
		}
		obj := old.DeepCopyObject().(api.Object)
		changed := s.mark(k, obj, o)
		d = api.Deletion{Kind: k, UID: old.GetUID()}
		next, err := k.Record(obj)
		if err != nil {
			return false, err
		}
		switch {
		case releasable(k, obj):
			d.Gone = true
			d.Value, err = s.remove(ctx, asked, obj, next, r, w)
		case !changed:
			d.Value = api.Value{Record: r}
			return false, nil
		default:
			changes = append(changes, store.Change{Op: store.Put, If: store.Cond{Revision: r.Revision}, Key: r.Key, Record: next})
			d.Value, err = s.commit(ctx, k, obj, next, changes, w)
		}
		return err == nil, err
	})
	if err != nil {
		return api.Deletion{}, err
	}
	d.Warnings = asked.Warnings
	return d, nil
}

// deletable checks the preconditions of a delete.
func deletable(k *api.Kind, r *api.Record, o metav1.DeleteOptions) error {
	p := o.Preconditions
	switch {
	case p == nil:
		return nil
	case p.UID != nil && string(*p.UID) != r.UID:
		return apierr.Conflict(k.KeyResource(), r.Name, fmt.Errorf("the UID in the precondition (%s) does not match the UID in record "+
			"(%s). The object might have been deleted and then recreated", *p.UID, r.UID))
	case p.ResourceVersion != nil && *p.ResourceVersion != r.ResourceVersion():
		return apierr.Conflict(k.KeyResource(), r.Name, fmt.Errorf("the ResourceVersion in the precondition (%s) does not match the "+
			"ResourceVersion in record (%s). The object might have been modified", *p.ResourceVersion, r.ResourceVersion()))
	}
	return nil
}

// mark sets the deletion metadata of obj and reports whether that changed
// anything.
func (s *storeWriter) mark(k *api.Kind, obj api.Object, o metav1.DeleteOptions) bool {
	changed := propagate(k, obj, o)
	if obj.GetDeletionTimestamp() != nil {
		return s.shorten(obj, o.GracePeriodSeconds) || changed
	}
	grace := int64(0)
	if k.Grace != nil {
		grace = k.Grace(obj, o.GracePeriodSeconds)
	}
	due := metav1.Time{Time: timestamp(s.now()).Add(seconds.Duration(grace))}
	obj.SetDeletionTimestamp(&due)
	obj.SetDeletionGracePeriodSeconds(&grace)
	if k.OnDelete != nil {
		k.OnDelete(obj)
	}
	if k.SpecOf != nil {
		obj.SetGeneration(obj.GetGeneration() + 1)
	}
	return true
}

// shorten handles a repeated delete: it can only shorten the grace period, and
// only if the request sets one.
func (s *storeWriter) shorten(obj api.Object, asked *int64) bool {
	had := obj.GetDeletionGracePeriodSeconds()
	if had == nil || *had == 0 || asked == nil {
		return false
	}
	grace := *asked
	if grace < 0 {
		grace = 1
	}
	if grace >= *had {
		return false
	}
	// The new deadline counts from the start of the deletion, but is never in the
	// past.
	now := timestamp(s.now())
	due := metav1.Time{Time: obj.GetDeletionTimestamp().Add(seconds.Duration(grace) - seconds.Duration(*had))}
	if due.Before(&now) {
		due = now
	}
	if due.Before(obj.GetDeletionTimestamp()) { // a later deadline would make the tokens of an overdue pod valid again
		obj.SetDeletionTimestamp(&due)
	}
	obj.SetDeletionGracePeriodSeconds(&grace)
	return true
}

// propagate sets the finalizer for the requested propagation policy and removes
// the opposite finalizer. Without a policy, an existing finalizer decides, or else
// the kind's default.
func propagate(k *api.Kind, obj api.Object, o metav1.DeleteOptions) bool {
	before := obj.GetFinalizers()
	orphan := false
	foreground := false
	switch p := o.PropagationPolicy; {
	case p != nil:
		orphan = *p == metav1.DeletePropagationOrphan
		foreground = *p == metav1.DeletePropagationForeground
	case o.OrphanDependents != nil: //nolint:staticcheck // old clients send it
		orphan = *o.OrphanDependents //nolint:staticcheck // see above
	case slices.ContainsFunc(before, dependentsFinalizer):
		return false
	default:
		orphan = k.DeleteOrphans
	}
	after := slices.DeleteFunc(slices.Clone(before), func(f string) bool {
		switch f {
		case metav1.FinalizerOrphanDependents:
			return !orphan
		case metav1.FinalizerDeleteDependents:
			return !foreground
		}
		return false
	})
	if orphan && !slices.Contains(after, metav1.FinalizerOrphanDependents) {
		after = append(after, metav1.FinalizerOrphanDependents)
	}
	if foreground && !slices.Contains(after, metav1.FinalizerDeleteDependents) {
		after = append(after, metav1.FinalizerDeleteDependents)
	}
	if slices.Equal(before, after) {
		return false
	}
	obj.SetFinalizers(after)
	return true
}

// dependentsFinalizer reports whether a finalizer determines what happens to
// dependents.
func dependentsFinalizer(f string) bool {
	return f == metav1.FinalizerOrphanDependents || f == metav1.FinalizerDeleteDependents
}

// releasable reports whether an object that is being deleted can be removed: it
// has no finalizers and its grace period is 0.
func releasable(k *api.Kind, obj api.Object) bool {
	if obj.GetDeletionTimestamp() == nil || len(obj.GetFinalizers()) > 0 {
		return false
	}
	if g := obj.GetDeletionGracePeriodSeconds(); g != nil && *g > 0 {
		return false
	}
	return k.HasFinalizers == nil || !k.HasFinalizers(obj)
}

// remove deletes the record was, which holds asked.Old, and releases the quota and
// addresses of the stored object. obj is the final state for the response; obj is
// not stored and reserves nothing.
func (s *storeWriter) remove(
	ctx context.Context, asked *admission.Request, obj api.Object, last, was *api.Record, o api.WriteOptions,
) (api.Value, error) {
	changes, err := s.admit.Release(asked)
	if err != nil {
		return api.Value{}, err
	}
	changes = append(changes, store.Change{Op: store.Delete, If: store.Cond{Revision: was.Revision}, Key: was.Key})
	return s.commit(ctx, asked.Kind, obj, last, changes, o)
}

// atOnce bounds the concurrent deletions within one collection. Concurrent
// deletions are batched into shared Raft log entries.
const atOnce = 16

// DeleteCollection implements api.Resources. After an error, some of the objects
// may have been deleted.
func (s *Server) DeleteCollection(
	ctx context.Context, u api.User, t api.Target, l api.ListOptions, o metav1.DeleteOptions,
) (*api.Page, error) {
	return s.DeleteCollectionWithin(ctx, u, t, l, o, 0)
}

// DeleteCollectionWithin deletes the objects of one list page. limit bounds the
// page as in ListWithin.
func (s *Server) DeleteCollectionWithin(
	ctx context.Context, u api.User, t api.Target, l api.ListOptions, o metav1.DeleteOptions, limit int,
) (*api.Page, error) {
	k, err := s.authorizedKind(u, t, "deletecollection")
	if err != nil {
		return nil, err
	}
	if err := checkDelete(o); err != nil {
		return nil, err
	}
	p, err := s.reader.list(ctx, k, t, l, limit)
	if err != nil {
		return nil, err
	}
	deleted := make([]bool, len(p.Records))
	warned := make([][]string, len(p.Records))
	group, gctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for i, r := range p.Records {
		if gctx.Err() != nil {
			break
		}
		group.Go(func() (err error) {
			deleted[i], warned[i], err = s.writer.deleteListed(gctx, u, k, t, r, o)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	gone := p.Records[:0]
	for i, r := range p.Records {
		if deleted[i] {
			gone = append(gone, r)
		}
	}
	p.Records = gone
	p.Warnings = append(deleteWarnings(k, o), slices.Concat(warned...)...)
	return s.reader.shownPage(ctx, k, p)
}

// deleteListed deletes an object of a list and reports whether it did. It skips
// an object that was deleted, or deleted and recreated, since the list was read.
func (s *storeWriter) deleteListed(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, r *api.Record, o metav1.DeleteOptions,
) (deleted bool, warned []string, err error) {
	t.Namespace = r.Namespace
	t.Name = r.Name
	ours := o.Preconditions == nil
	if ours {
		o.Preconditions = metav1.NewUIDPreconditions(r.UID)
	}
	d, err := s.delete(ctx, u, k, t, o)
	recreated := ours && errors.Is(err, apierr.ErrConflict) // the UID differs, so the new object was not in the list
	if errors.Is(err, apierr.ErrNotFound) || recreated {
		return false, nil, nil
	}
	return err == nil, d.Warnings, err
}
