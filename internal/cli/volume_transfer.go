package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// followInterval is how often a command reads the state of its transfer.
	followInterval = 250 * time.Millisecond
	// evictionTimeout limits the wait for the pods that an import evicts.
	evictionTimeout = 15 * time.Minute
	// reportTimeout limits the report of an upload's end.
	reportTimeout = 30 * time.Second
)

// transferRef identifies a transfer that has been requested.
type transferRef struct{ volume, id string }

// submit requests a transfer. That takes a single write, so there is never anything to undo: the cluster does
// the rest, whatever becomes of the command.
func (v *volumes) submit(ctx context.Context, t target, request claims.Transfer) (transferRef, error) {
	request.Replicate = t.replicate
	if t.claim.UID == "" {
		request.Claim = &corev1.PersistentVolumeClaimTemplate{ObjectMeta: t.claim.ObjectMeta, Spec: t.claim.Spec}
	}
	if request.Claim != nil {
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		_, err := v.kube.CoreV1().PersistentVolumeClaims(v.namespace).Create(ctx, t.claim, dryRun)
		if apierrors.IsNotFound(err) {
			return transferRef{}, fmt.Errorf("claim %s: %w: apply the namespace's manifest, or run `wherry create namespace %s`",
				t.claim.Name, err, v.namespace)
		}
		onlyTaken := request.Replaces != "" && apierrors.IsAlreadyExists(err) // the name is checked after admission
		if err != nil && !onlyTaken {
			return transferRef{}, err
		}
	}
	pv, err := v.writeRequest(ctx, t, request)
	if apierrors.IsAlreadyExists(err) {
		return transferRef{}, fmt.Errorf("volume %s exists: if it is being deleted, try again in a moment",
			t.volume.Name)
	}
	if err != nil {
		return transferRef{}, err
	}
	return transferRef{volume: pv.Name, id: claims.TransferOf(pv).ID}, nil
}

// writeRequest writes the PersistentVolume that carries a request.
func (v *volumes) writeRequest(
	ctx context.Context, t target, request claims.Transfer,
) (*corev1.PersistentVolume, error) {
	if t.volume.UID == "" {
		pv, err := claims.Begin(t.volume, t.node, request)
		if err != nil {
			return nil, err
		}
		if request.Kind == claims.Undelete {
			if err := v.releaseName(ctx, pv.Name); err != nil {
				return nil, err
			}
		}
		return v.kube.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	}
	return v.update(ctx, t.volume.Name, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		if !samePlace(pv, t.volume) {
			return nil, fmt.Errorf("volume %s has changed meanwhile: repeat the command", pv.Name)
		}
		next := claims.Claimed(pv, t.claim).DeepCopy()
		delete(next.Annotations, claims.Replaced) // a retained volume may come back
		return claims.Begin(next, t.node, request)
	})
}

// samePlace reports whether a and b are the same volume, for the same claim, with its data on the same node.
func samePlace(a, b *corev1.PersistentVolume) bool {
	if a.Spec.ClaimRef == nil || b.Spec.ClaimRef == nil {
		return false
	}
	return a.UID == b.UID && a.Spec.ClaimRef.UID == b.Spec.ClaimRef.UID && claims.Home(a) == claims.Home(b)
}

// update changes a volume, retrying on conflict.
func (v *volumes) update(
	ctx context.Context, name string, change func(*corev1.PersistentVolume) (*corev1.PersistentVolume, error),
) (written *corev1.PersistentVolume, err error) {
	err = retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		pv, err := v.volume(ctx, name)
		if err != nil {
			return err
		}
		pv, err = change(pv)
		if err != nil {
			return err
		}
		written, err = v.kube.CoreV1().PersistentVolumes().Update(ctx, pv, metav1.UpdateOptions{})
		return err
	})
	return written, err
}

// The ways in which a transfer ends without its data.
var (
	errGivenUp  = errors.New("failed")
	errReplaced = errors.New("the request was cancelled, or another has replaced it")
	errRemoved  = errors.New("the volume was deleted meanwhile: `wherry get events` may have the reason")
)

// await waits for the end of a transfer.
func (v *volumes) await(ctx context.Context, r transferRef) error {
	return v.follow(ctx, r, func(claims.Transfer) bool { return false })
}

// follow waits until a transfer is done, or has come far enough. It prints the problems that delay the
// transfer.
func (v *volumes) follow(ctx context.Context, r transferRef, enough func(claims.Transfer) bool) error {
	return v.watch(ctx, r, func(pv *corev1.PersistentVolume) bool { return enough(claims.TransferOf(pv)) })
}

// watch is follow for a condition on the whole volume.
func (v *volumes) watch(ctx context.Context, r transferRef, enough func(*corev1.PersistentVolume) bool) error {
	var printed string
	for {
		pv, err := v.volume(ctx, r.volume)
		var problem string
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case apierrors.IsNotFound(err):
			return errRemoved
		case err != nil:
			problem = err.Error()
		default:
			t := claims.TransferOf(pv)
			if ended, err := r.outcome(t); ended || enough(pv) {
				return err
			}
			problem = t.Problem
		}
		if problem != "" && problem != printed {
			fmt.Fprintf(v.errOut, "%s; trying again\n", problem)
			printed = problem
		}
		wake.Sleep(ctx, followInterval)
	}
}

// outcome reports whether the transfer has ended, and how. t is the volume's last transfer.
func (r transferRef) outcome(t claims.Transfer) (ended bool, err error) {
	switch {
	case t.ID != r.id:
		return true, errReplaced
	case t.State == claims.Failed, t.State == claims.Removing:
		return true, fmt.Errorf("%w: %s", errGivenUp, t.Problem)
	default:
		return t.State == claims.Done, nil
	}
}

// transferError adds the subject to an error of follow.
func transferError(ctx context.Context, subject string, err error) error {
	switch {
	case errors.Is(err, errGivenUp):
		return fmt.Errorf("%s %w", subject, err)
	case ctx.Err() != nil:
		return fmt.Errorf("%s continues without this command, and `wherry volume list` shows it: %w",
			subject, err)
	default:
		return fmt.Errorf("%s: %w", subject, err)
	}
}

// upload imports an archive. Sending it is the one step of a transfer that the command has to take itself.
// If the command is killed before it has reported the end of that step, the controller asks the node.
func (v *volumes) upload(ctx context.Context, t target, archive io.Reader) error {
	r, err := v.submit(ctx, t, claims.Transfer{Kind: claims.Import, Evict: t.inUse})
	if err != nil {
		return err
	}
	var failure error
	if t.inUse || t.replicate {
		t.node, failure = v.awaitReceiver(ctx, t, r)
	}
	if failure == nil {
		failure = v.node(t.node).Import(ctx, t.volume.Name, t.claim.UID, r.id, archive)
	}
	if err := errors.Join(failure, v.reportUpload(ctx, r, failure)); err != nil {
		return err
	}
	if err := v.await(ctx, r); err != nil {
		return transferError(ctx, "the import into claim "+t.claim.Name, err)
	}
	return nil
}

// awaitReceiver waits until an import is ready for its upload, and the pods that it evicts have stopped. It returns the node
// for the upload: a replicated volume may have failed over.
func (v *volumes) awaitReceiver(ctx context.Context, t target, r transferRef) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, evictionTimeout)
	defer cancel()
	node := t.node
	err := v.watch(ctx, r, func(pv *corev1.PersistentVolume) bool {
		node = claims.Home(pv)
		if !claims.TransferOf(pv).Receives(r.id) {
			return false
		}
		stillInUse := t.inUse && apierrors.IsConflict(v.look(ctx, node, r.volume))
		return !stillInUse
	})
	if err := cmp.Or(err, ctx.Err()); err != nil { // the end of ctx also ends a look
		return node, fmt.Errorf("stop the pods of claim %s: %w", t.claim.Name, err)
	}
	return node, nil
}

// reportUpload records the end of an upload, also after an interrupt.
func (v *volumes) reportUpload(ctx context.Context, r transferRef, failure error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
	defer cancel()
	_, err := v.update(ctx, r.volume, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		switch {
		case !claims.TransferOf(pv).Receives(r.id):
			return pv, nil
		case failure != nil:
			return claims.GiveUp(pv, failure.Error()), nil //nolint:nilerr // the transfer records it
		default:
			return claims.Advance(pv), nil
		}
	})
	if err != nil {
		return fmt.Errorf("report the end of the upload, which the cluster will find out by itself: %w", err)
	}
	return nil
}
