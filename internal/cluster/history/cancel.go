package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// cancelTimeout limits the wait for the leader to carry out a cancellation.
const cancelTimeout = 2 * time.Minute

// cancelGrace is how long a cancellation's problem may pass by itself. A snapshot can hold a claim for half a minute.
const cancelGrace = 45 * time.Second

// CancelRestore implements wherryv1.HistoryServer.
func (s *Server) CancelRestore(ctx context.Context, r *wherryv1.CancelRestoreRequest) (*wherryv1.CancelRestoreResponse, error) {
	resp, err := s.cancel(ctx, r)
	return resp, statusError(err, r.GetNamespace())
}

func (s *Server) cancel(ctx context.Context, r *wherryv1.CancelRestoreRequest) (*wherryv1.CancelRestoreResponse, error) {
	user, subject, err := s.admitAdmin(ctx, r.GetNamespace(), r.GetSubject())
	if err != nil {
		return nil, err
	}
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	wanted, err := claimsOf(snap, subject)
	if err != nil {
		return nil, err
	}
	var cancelled []*restorerecord.Restore
	err = restorerecord.Change(ctx, s.Store, r.GetNamespace(), r.GetValidateOnly(), func(log *restorerecord.Log) error {
		cancelled = nil
		for _, restore := range log.Restores {
			concerned := wanted == nil || slices.ContainsFunc(restore.Names(), wanted)
			if restore.Closed() || !concerned {
				continue
			}
			if restore.Phase == restorerecord.Undoing {
				return transfers.Refuse(transfers.Busy, "the rollback of %s cannot be cancelled: wait for its end",
					restore.Plan.Update[0].Name)
			}
			restore.Cancel(user, time.Now())
			cancelled = append(cancelled, restore)
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case len(cancelled) == 0:
		return s.cancelTransfer(ctx, r, user, subject)
	case r.GetValidateOnly():
		return describeCancelled(cancelled), nil
	default:
		return s.reportCancelled(ctx, r.GetNamespace(), cancelled)
	}
}

// reportCancelled describes restores after their cancellation, during which a transfer may still succeed.
func (s *Server) reportCancelled(
	ctx context.Context, namespace string, cancelled []*restorerecord.Restore,
) (*wherryv1.CancelRestoreResponse, error) {
	if err := s.awaitCancelled(ctx, namespace); err != nil {
		return nil, err
	}
	_, log, err := s.loadLog(ctx, namespace, store.Linearizable)
	if err != nil {
		return nil, err
	}
	for i, former := range cancelled {
		cancelled[i] = cmp.Or(log.Find(func(r *restorerecord.Restore) bool { return r.ID == former.ID }), former)
	}
	return describeCancelled(cancelled), nil
}

func describeCancelled(cancelled []*restorerecord.Restore) *wherryv1.CancelRestoreResponse {
	resp := &wherryv1.CancelRestoreResponse{}
	for _, restore := range cancelled {
		for _, step := range restore.Plan.Steps {
			if step.Done {
				resp.RestoredClaims = append(resp.RestoredClaims, step.Name())
			} else {
				resp.UnrestoredClaims = append(resp.UnrestoredClaims, step.Name())
			}
		}
	}
	return resp
}

// awaitCancelled waits until the pods of the cancelled restores can start.
func (s *Server) awaitCancelled(ctx context.Context, namespace string) error {
	late := apierr.Unavailable("the cancellation is stored, but the leader has not carried it out yet: `wherry status` says why")
	ctx, cancel := context.WithTimeoutCause(ctx, cancelTimeout, late)
	defer cancel()
	for ; ctx.Err() == nil; wake.Sleep(ctx, transfers.FollowInterval) {
		snap, log, err := s.loadLog(ctx, namespace, store.Linearizable)
		if err != nil {
			return err
		}
		if r := log.Find(func(r *restorerecord.Restore) bool { return r.Phase == restorerecord.Cancelling }); r != nil {
			if r.Problem != "" && time.Since(r.Since) > cancelGrace {
				return transfers.Refuse(transfers.Busy, "the cancellation is stored, and waits: %s", r.Problem)
			}
			continue
		}
		if misfenced, err := log.Misfenced(snap); err != nil || len(misfenced) == 0 {
			return err
		}
	}
	return context.Cause(ctx)
}

// cancelTransfer gives up the restore of a claim that has no record, because the recovery of the cluster has requested it.
func (s *Server) cancelTransfer(
	ctx context.Context, r *wherryv1.CancelRestoreRequest, user api.User, subject api.Key,
) (*wherryv1.CancelRestoreResponse, error) {
	none := apierr.New(apierr.ErrNotFound, "namespace %s has no such unfinished or failed restore", r.GetNamespace())
	if subject.Resource != claimsResource {
		return nil, none
	}
	ops := &transfers.Client{Objects: s.As(user), Namespace: r.GetNamespace(), ValidateOnly: r.GetValidateOnly()}
	_, pv, err := ops.Local(ctx, subject.Name)
	if err != nil {
		return nil, err
	}
	_, err = ops.Update(ctx, pv.Name, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		if t := claims.TransferOf(pv); t.Kind != claims.Restore || !t.Active() {
			return nil, none
		}
		return claims.GiveUp(pv, restorerecord.Cancelled), nil
	})
	return &wherryv1.CancelRestoreResponse{UnrestoredClaims: []string{subject.Name}}, err
}
